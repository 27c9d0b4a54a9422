package health

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/attunekv/attune/internal/files/userinput"
	"github.com/attunekv/attune/internal/report/status"
)

// Fill is the verdict on whether the backend of a controller has all values, so that the next controller may restart.
type Fill struct {
	Waits   string `json:"waits"`   // why it has not; empty if it has
	Blocked bool   `json:"blocked"` // no backfill can run, so the wait may not end by itself
	Warning string `json:"warning,omitempty"`
}

// Filled judges the backend of a controller.
func Filled(own *status.Summary) Fill {
	backend, repairs := "the backend of "+own.Name, cmp.Or(own.Repairs, new(status.Repairs))
	if repairs.FillFrom != "" {
		return Fill{Waits: backend + " is being filled from " + repairs.FillFrom}
	}
	for _, store := range own.Stores {
		if store.Down {
			return Fill{Waits: backend + " is down: " + cmp.Or(repairs.Blocked, store.Server), Blocked: true}
		}
	}
	var f Fill
	if repairs.Blocked != "" {
		why := backend + " cannot be backfilled: " + repairs.Blocked
		if !repairs.Unlisted {
			return Fill{Waits: why, Blocked: true}
		}
		f = Fill{Warning: why, Blocked: true} // such servers will never list their keys, so a wait would have no end
	}
	if own.FillPending {
		f.Waits = backend + " lacks values, or is being checked for them"
	}
	return f
}

// Unreplaced returns an error if the cluster still counts on a dead controller in whose place another has come, under
// another name. The new controller then does not make up for it, and the next stop could cost a quorum or a last copy.
// A controller that is merely down does not count: its peers must be able to restart meanwhile.
func Unreplaced(own *status.Summary) error {
	i := slices.IndexFunc(own.Members, func(m status.Member) bool { return m.Surplus })
	if i < 0 || (!own.Sharded && canSpareAVoter(own.Members)) {
		return nil
	}
	return fmt.Errorf("the cluster still counts on %s, although it has as many controllers as expect without it: "+
		"start it again or, if it is gone for good, run attune leave %s", own.Members[i].Name, userinput.ShellWord(own.Members[i].Name))
}

func canSpareAVoter(members []status.Member) bool {
	voters, running := 0, 0
	for _, m := range members {
		if m.Votes() {
			voters++
		}
		if m.Votes() && m.Runs() && !m.Surplus {
			running++
		}
	}
	return running-1 > voters/2
}

// Receives returns an error while a shard is being copied to a controller, or lacks a copy that the controller may get.
// A shard that no replica can supply does not count: it must not keep clients from the other shards.
func Receives(p *status.Placement, controller string) error {
	complete := func(r status.Replica) bool { return r.State == status.CopyServing || r.State == status.CopyLeaving }
	lacks := func(r status.Replica) bool { return r.Controller == controller && !complete(r) }
	for _, sh := range p.Shards {
		switch {
		case !slices.ContainsFunc(sh.Replicas, complete):
		case slices.ContainsFunc(sh.Replicas, lacks):
			return fmt.Errorf("shard %d is being copied to %s", sh.Shard, controller)
		case slices.Contains(sh.OpenTo, controller):
			return fmt.Errorf("shard %d lacks a copy, which %s may get", sh.Shard, controller)
		}
	}
	return nil
}
