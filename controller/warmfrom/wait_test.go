package warmfrom

import (
	"testing"

	"github.com/attunekv/attune"
)

func TestStartKnowsWhichItemsWereHidden(t *testing.T) {
	const passedAt, older, newer = 20, 10, 30
	for _, c := range []struct {
		name   string
		flags  uint32
		newest attune.Version
		want   bool
	}{
		{"older than the move", passedFlags("shop:"), older, true},
		{"newer than the move", passedFlags("shop:"), newer, false},
		{"older than a move of all keys", passedFlags(""), older, true},
		{"newer than a move of all keys", passedFlags(""), newer, false},
		{"older than the move of another namespace", passedFlags("blog:"), older, false},
		{"newer than the first move of release 0.10.0", 0, newer, true},
	} {
		passed := attune.Item{Version: passedAt, Flags: c.flags}
		if got := wereHidden(passed, "shop:", c.newest); got != c.want {
			t.Errorf("items that are %s: hidden is %v, want %v", c.name, got, c.want)
		}
	}
}
