package faults

import (
	"fmt"
	"strings"
	"testing"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/attunetest"
)

// The last release runs at another level than the default. The upgraded controllers have no setting for the level.
func TestUpgradeKeepsALevelThatNoSettingNames(t *testing.T) {
	released := attunetest.Released(t, attunetest.LastRelease)
	beside(t)
	for _, durable := range []bool{false, true} {
		t.Run(fmt.Sprint("data-dir ", durable), func(t *testing.T) {
			run(t, scenario{
				Binary: released, Level: eventual, Durable: durable,
				workload: history.Registers,
				keeps:    50,
				faults: func(s *stage) {
					for _, n := range s.Nodes {
						n.Stop()
						n.Binary = attunetest.Binary(t)
						if err := n.Controller.Start("--consistency="); err != nil {
							t.Fatal(err)
						}
						if !s.WaitReady(s.Nodes...) {
							return
						}
						s.progress("with " + n.Name + " upgraded")
					}
					if out, _ := s.attune(s.Nodes[0], "show"); !strings.HasPrefix(out, eventual) || !strings.Contains(out, "consistency = eventual\n") {
						t.Errorf("attune show lacks the level, or the line that keeps it:\n%s", out)
					}
					for _, n := range s.Nodes {
						if log, _ := n.LogTail(10000); strings.Contains(log, "never merged") {
							t.Errorf("%s has refused a peer:\n%s", n.Name, log)
						}
					}
				},
			})
		})
	}
}
