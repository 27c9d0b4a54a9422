package route

import (
	"cmp"
	"errors"
	"math/bits"
	"slices"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/report/failure"
)

// fitness is how likely a holder is to execute commands; lower is better.
type fitness int

const (
	ready fitness = iota
	notReady
	stopping
	silent
)

// holder describes a controller that may have a replica of a shard.
type holder struct {
	id      uint64
	fitness fitness
	near    bool // the holder is in the same zone as this controller
}

// appendHolders appends the holders of a shard, the fittest first, and otherwise in the order of the map.
func (rt *Router) appendHolders(all []holder, table *Table, number int) []holder {
	for _, id := range table.holders[number-1] {
		m := rt.c.Condition(id)
		h := holder{id: id, near: m.Zone != "" && m.Zone == rt.env.Config.Zone}
		switch {
		case !rt.c.Responds(id):
			h.fitness = silent
		case rt.peers.stops(id):
			h.fitness = rt.peers.fitnessAfterStop(id, table.holders[number-1])
		case !m.Ready:
			h.fitness = notReady
		}
		all = append(all, h)
	}
	slices.SortStableFunc(all, func(a, b holder) int { return cmp.Compare(a.fitness, b.fitness) })
	return all
}

// Holders returns the ids of the controllers that hold a shard, ready ones first. For a local shard it returns only
// this controller.
func (rt *Router) Holders(number int) (ids []uint64) {
	table := rt.Table()
	if table.Local[number] != nil {
		return []uint64{rt.id}
	}
	for _, h := range rt.appendHolders(nil, table, number) {
		ids = append(ids, h.id)
	}
	return ids
}

// MissingQuorum returns an error if a linearizable or sequential shard has no quorum, as far as this controller can tell
// without asking.
func (rt *Router) MissingQuorum(table *Table, number int) error {
	if table.Map.Space(number).Gossips() {
		return nil
	}
	if sh := table.Local[number]; sh != nil {
		health := sh.Engine.Health()
		for _, cause := range []error{failure.NoQuorum, failure.DiskHangs} {
			if errors.Is(health, cause) {
				return cause
			}
		}
		return nil
	}
	holders, responding := table.Holders(number), 0
	for _, id := range holders {
		if rt.c.Responds(id) {
			responding++
		}
	}
	if 2*responding <= len(holders) {
		return failure.NoQuorum
	}
	return nil
}

// chooseHolder returns the controller to which a sub-batch is sent first, or 0 if there is none. connection is nil for
// the writes with which a migration copies items; these all go to the first holder.
//
// Writes at linearizable and sequential also go to the first holder, because it should be the leader. Other commands
// prefer the zone of this controller. Each connection ranks equally good holders in an order of its own, which spreads
// the reads of a hot key, and sends the sub-batches of one batch to few controllers. For linearizable reads, spreadRead
// does that.
//
// At causal and eventual a connection stays with its holder, as a change costs a round trip. If that holder is in another
// zone, nearer is a ready holder in this zone. Otherwise nearer is 0.
func (rt *Router) chooseHolder(table *Table, sub *subBatch, connection *Positions) (to, nearer uint64) {
	if table.Local[sub.number] != nil {
		return rt.id, 0
	}
	var few [8]holder
	holders, space := rt.appendHolders(few[:0], table, sub.number), table.Map.Space(sub.number)
	if len(holders) == 0 || space == nil {
		return 0, 0
	}
	best := holders[0]
	if connection == nil || (!sub.gossips && !sub.repeatable()) {
		return best.id, 0
	}
	if connection.seed == 0 {
		connection.seed = rt.spread.Add(1)
	}
	spreads := sub.gossips || config.LevelOf(space) != consistency.Linearizable
	var current holder
	for _, h := range holders {
		switch {
		case h.fitness != ready || !table.assigned(sub.number, h.id):
		case h.id == sub.at.holder:
			current = h
		case !table.assigned(sub.number, best.id), h.near && !best.near:
			best = h
		case spreads && h.near == best.near && connection.score(h.id) > connection.score(best.id):
			best = h
		}
	}
	switch {
	case current.id == 0:
		return best.id, 0
	case best.near && !current.near && table.assigned(sub.number, best.id):
		return current.id, best.id
	}
	return current.id, 0
}

// spreadRead returns the holder for a sub-batch that may be tentative: the one that the connection ranks highest among those that
// are as good as its usual holder.
func (rt *Router) spreadRead(table *Table, sub *subBatch, connection *Positions) uint64 {
	var few [8]holder
	holders := rt.appendHolders(few[:0], table, sub.number)
	i := slices.IndexFunc(holders, func(h holder) bool { return h.id == sub.usual })
	if i < 0 || sub.usual == rt.id {
		return sub.usual
	}
	best := sub.usual
	for _, h := range holders {
		isAsGood := h.fitness == ready && h.near == holders[i].near && table.assigned(sub.number, h.id)
		if isAsGood && h.id != rt.id && connection.score(h.id) > connection.score(best) && !rt.avoided.has(h.id) {
			best = h.id
		}
	}
	return best
}

// score returns the pseudo-random rank of a controller for this connection. The highest score is preferred.
func (all *Positions) score(controller uint64) uint64 {
	const odd = 0x9e3779b97f4a7c15 // 2^64 divided by the golden ratio
	high, low := bits.Mul64(all.seed*odd^controller, controller*odd)
	return (high ^ low) * odd
}
