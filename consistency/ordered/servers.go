package ordered

import (
	"context"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/transport/wire"
)

const (
	// trimEvery is how often a follower checks whether its backend is too small for the items.
	trimEvery = 100 * time.Millisecond
	// trimBatch is how many evictions it requests at a time.
	trimBatch = 1024
)

// keepFilled runs the search for missing values until the engine is closed.
func (e *Engine) keepFilled() {
	select {
	case <-e.ready:
	case <-e.ctx.Done():
		return
	}
	if _, bounded := e.replica.Room.BackendKind(); bounded {
		e.tasks.Go(e.trim)
	}
	e.backfiller.Run(e.ctx, wire.StreamData, e.fetcher, func(_ context.Context, removals []attune.Change) {
		_ = e.removeAll(time.Now().Add(purgeTimeout), removals) // the next round repeats what has failed
	})
}

// trim requests evictions while this replica exceeds the capacity of its backend, until the engine is closed. The
// leader evicts by its own, which may have more room.
func (e *Engine) trim() {
	tick := time.NewTicker(trimEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-e.replica.Room.Overfull():
		case <-e.ctx.Done():
			return
		}
		for e.replica.Room.BackendExcess() > 0 && e.Status().Role != "leader" {
			victims := e.victims()
			if len(victims) == 0 || e.removeAll(time.Now().Add(purgeTimeout), victims) != nil {
				break
			}
		}
	}
}

// victims selects items for this replica's part of the excess. The other members may be evicting, too.
func (e *Engine) victims() (removals []attune.Change) {
	selected := make(map[attune.KeyHash]bool)
	eligible := func(h attune.KeyHash) bool { return !selected[h] }
	excess := e.replica.Room.BackendExcess() / int64(max(e.Status().Voters, 1))
	for excess >= 0 && len(removals) < trimBatch {
		victim, ok := e.replica.Policy.VictimAmong(attune.KeyHash{}, eligible)
		if !ok || selected[victim.Key.Hash] {
			break
		}
		selected[victim.Key.Hash] = true
		removals = append(removals, victim)
		excess -= e.replica.Room.FootprintOf(victim.Key.Hash)
	}
	return removals
}
