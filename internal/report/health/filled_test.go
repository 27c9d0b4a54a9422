package health

import (
	"testing"

	"github.com/attunekv/attune/internal/report/status"
)

func TestDeadMemberDelaysOnlyAStopThatItEndangers(t *testing.T) {
	for _, c := range []struct {
		running                 int
		surplus, sharded, waits bool
	}{
		{running: 2},
		{running: 3, surplus: true, waits: true},
		{running: 4, surplus: true},
		{running: 4, surplus: true, sharded: true, waits: true},
		{running: 4, sharded: true},
	} {
		own := &status.Summary{Members: []status.Member{{Name: "dead", State: status.Failed, Role: status.Voter, Surplus: c.surplus}}}
		own.Sharded = c.sharded
		for range c.running {
			own.Members = append(own.Members, status.Member{State: status.Ready, Role: status.Voter})
		}
		if err := Unreplaced(own); (err != nil) != c.waits {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
