package verify

import (
	"testing"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/lab/history/broken"
)

// Every check has a defect that it must detect.
func TestEveryCheckHasADefect(t *testing.T) {
	shown := make(map[string]bool)
	for _, d := range broken.Defects() {
		shown[d.Check] = true
	}
	for _, level := range []string{"linearizable", "sequential", "causal", "eventual"} {
		for _, w := range all("") {
			survey := &history.Survey{Nodes: map[string]map[string]history.Outcome{"n1": {}}}
			trial := history.Trial{Level: level, Workload: w, Final: survey, Again: survey, StableMembers: true, Deadline: 1}
			for _, f := range trial.Judge() {
				if !shown[f.Check] {
					t.Errorf("%s, %s: nothing shows that %q can fail", level, w.Name, f.Check)
				}
			}
		}
	}
}

// A correct store that is expected to be broken is not reported as caught.
func TestSelfTestFails(t *testing.T) {
	t.Parallel()
	sound := broken.Defect{Name: "none", About: "nothing is wrong", Level: "eventual", Workload: "register", Check: "eventual"}
	if c := try(t.Context(), sound, 1, 0); c.OK || c.Story == "" {
		t.Errorf("caught: %+v", c)
	}
}

func TestSelfTestRejectsABrokenStore(t *testing.T) {
	t.Parallel()
	liar := broken.Defect{Level: "linearizable", Log: broken.Forgetful}
	if c := try(t.Context(), liar, 1, 0); c.OK {
		t.Error("a broken store passed as correct")
	}
}
