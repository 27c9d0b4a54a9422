package state

import (
	"testing"

	"github.com/attunekv/attune/consistency/gossip/hlc"
)

func TestReplayDoesNotReportALossAgain(t *testing.T) {
	s := load(t, t.TempDir(), false)
	s.SetHorizon(hlc.VersionAt(wall + 1))
	s.Receive(frameOf(madeBy(77, 1, "late", "v")))
	s.persist()
	if first, again := s.lateFor != 0, s.crashed().lateFor != 0; !first || again {
		t.Errorf("logged at its arrival: %v; after a restart: %v", first, again)
	}
}
