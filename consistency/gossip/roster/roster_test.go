package roster

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/cluster/members"
)

// member is the controller a, whose peers are named by other letters.
type member struct {
	roster *Roster
	view   *View
	listed []members.Member
	mono   time.Duration
}

// apply applies one event, and updates the view.
func (a *member) apply(event, name string) {
	a.listed = slices.DeleteFunc(a.listed, func(m members.Member) bool { return m.Name == name })
	m := members.Member{Name: name, ID: uint64(name[0]), Cluster: 1}
	number, _ := strconv.Atoi(name)
	switch event {
	case "upgrade": // from a release that saves no names
		a.view.Saved.Names = Names{}
		fallthrough
	case "start": // with that expect
		a.roster = New(a.view.Saved)
		a.listed = []members.Member{{Name: "a", Self: true, Alive: true, Cluster: 1, Expect: number}}
	case "days":
		a.mono += time.Duration(number) * 24 * time.Hour
		a.listed = slices.DeleteFunc(a.listed, func(m members.Member) bool { return !m.Alive })
	case "repeated":
		a.roster.AddStop(Stop{ID: m.ID, Name: name, Since: a.mono})
	case "forget":
		a.roster.Forget(name, a.view)
	default:
		m.Alive, m.Stopped, m.ForGood = event == "alive", event == "stops", event == "leaves"
		m.Left = m.Stopped || m.ForGood || event == "exits"
		a.listed = append(a.listed, m)
	}
	unknown := func(uint64) (members.Member, bool) { return members.Member{}, false }
	a.view = a.roster.Update(Input{Listing: Listing{a.listed, 1}, Controller: unknown, Mono: a.mono})
}

func describe(v *View) string {
	text := fmt.Sprint("size ", v.Size)
	for _, part := range [][2]any{{"unseen", v.Unseen}, {"nameless", v.Nameless}, {"unmet", v.Unmet}, {"stopped", len(v.Stopped)}, {"missed", v.Missed}} {
		if value := strings.Trim(fmt.Sprint(part[1]), "[]"); cmp.Or(value, "0") != "0" {
			text += fmt.Sprint(", ", part[0], " ", value)
		}
	}
	return text
}

func TestHistoriesOfThreeMembers(t *testing.T) {
	for _, c := range [][2]string{
		{"fails b", "size 3"},
		{"fails b, days 3", "size 3, unseen b"},
		{"stops b c", "size 1, stopped 2, missed c b"},
		{"stops b, days 3", "size 2, missed b"},
		{"exits b", "size 2, missed b"},
		{"exits b, alive d", "size 3"},
		{"exits b, alive d, exits c", "size 2, missed c"},
		{"leaves b", "size 2"},
		{"leaves b, exits c", "size 1, missed c"},
		{"leaves b, alive d, exits d", "size 2, missed d"},
		{"alive d, stops d, start 3, alive b c", "size 3"},

		{"start 1", "size 3, unseen b c, unmet 2"},
		{"start 9, start 3", "size 3, unseen b c, unmet 2"},
		{"stops b c, start 3", "size 3, unseen c b, unmet 2"},
		{"stops c, start 3, alive b, repeated c", "size 2, stopped 1, missed c"},
		{"start 3, alive b, repeated c", "size 3, unseen c, unmet 1, stopped 1"},
		{"start 3, alive d c", "size 3"},
		{"start 3, alive d e, start 3", "size 3, unseen d e, unmet 2"},
		{"leaves c, start 3, alive b", "size 3, nameless 1"},
		{"leaves c, start 3", "size 3, unseen b, nameless 1, unmet 1"},
		{"leaves c, stops b, start 2", "size 2, unseen b, unmet 1"},

		{"fails c, forget c", "size 3, nameless 1"},
		{"fails c, forget c, start 2, alive b", "size 2"},
		{"start 2, alive b c, fails c, forget c", "size 2"},
		{"start 2, alive b, forget c", "size 2"},
		{"start 3, alive b, forget c", "size 3, nameless 1"},
		{"start 2, alive b, forget x", "size 3, unseen c, unmet 1"},
		{"start 1, forget c c", "size 2, unseen b, unmet 1"},
		{"stops c, forget c, repeated c", "size 2"},
		{"stops c, forget c, alive c, stops c", "size 2, stopped 1, missed c"},
		{"upgrade 2, alive b", "size 3, nameless 1, unmet 1"},
		{"upgrade 2, alive b, forget c", "size 2"},
		{"upgrade 1, forget c c", "size 2, nameless 1, unmet 1"},

		// The example in the package's documentation.
		{"stops b, fails c", "size 2, stopped 1, missed b"},
		{"stops b, fails c, start 3", "size 3, unseen c b, unmet 2"},
		{"stops b, fails c, start 3, alive b", "size 3, unseen c, unmet 1"},
		{"stops b, fails c, start 3, alive b, forget c", "size 3, nameless 1"},
		{"stops b, fails c, start 3, alive b, forget c, start 2, alive b", "size 2"},
	} {
		a := member{view: new(View)}
		for step := range strings.SplitSeq("start 3, alive b c, "+c[0], ", ") {
			words := strings.Fields(step)
			for _, name := range words[1:] {
				a.apply(words[0], name)
			}
		}
		if got := describe(a.view); got != c[1] {
			t.Errorf("%s: %s; want %s", c[0], got, c[1])
		}
	}
}
