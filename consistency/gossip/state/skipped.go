package state

import (
	"bytes"
	"cmp"
	"container/heap"
	"maps"
	"slices"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/codec"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

// At causal, an update that waits for its causes is skipped if a transfer covers it. But a transfer brings no set or
// delete that has lost against a conditional change of this member. So these updates are kept for their corrections.

type skippedUpdate struct {
	wire.Update
	version attune.Version
}

// skipped is a heap of updates, with the oldest version first.
type skipped struct {
	updates []skippedUpdate
	bytes   int
}

func (q *skipped) Len() int           { return len(q.updates) }
func (q *skipped) Less(i, j int) bool { return q.updates[i].version < q.updates[j].version }
func (q *skipped) Swap(i, j int)      { q.updates[i], q.updates[j] = q.updates[j], q.updates[i] }

func (q *skipped) Push(update any) {
	u := update.(skippedUpdate)
	q.updates = append(q.updates, u)
	q.bytes += cost(len(u.Data))
}

// Pop discards the update, and returns nil.
func (q *skipped) Pop() any {
	last := len(q.updates) - 1
	q.bytes -= cost(len(q.updates[last].Data))
	q.updates = slices.Delete(q.updates, last, last+1)
	return nil
}

// dropUpTo empties the heap once a horizon has passed all of it, as no transfer may ever come.
func (q *skipped) dropUpTo(horizon attune.Version) {
	if !slices.ContainsFunc(q.updates, func(u skippedUpdate) bool { return u.version > horizon }) {
		*q = skipped{}
	}
}

// skip keeps u if it may need a correction, at the expense of the oldest updates.
func (s *State) skip(u *wire.Decoded) {
	c := &u.Record.Change
	mayBeUndone := u.Record.Kind == codec.KindChange && (isSet(c) || isDelete(c))
	if !s.Causal || !s.Synced || !mayBeUndone {
		return
	}
	kept := skippedUpdate{Update: u.Update, version: c.Item.Version}
	kept.Data = bytes.Clone(u.Data)
	heap.Push(&s.skipped, kept)
	for s.skipped.bytes > s.notes.limit {
		heap.Pop(&s.skipped)
	}
}

// skipHeld skips an origin's held updates up to a seq.
func (s *State) skipHeld(origin, upTo uint64) {
	s.overflow.dropUpTo(origin, upTo) // these were skipped when they arrived
	var u wire.Decoded
	for _, seq := range slices.Sorted(maps.Keys(s.held.origin[origin])) {
		if seq > upTo {
			return
		}
		s.held.decode(origin, seq, &u)
		s.skip(&u)
		s.held.remove(origin, seq)
	}
}

// correctSkipped makes the corrections of the updates that the vector covers. Of the others it keeps those that will not
// arrive again.
func (s *State) correctSkipped(now time.Duration) {
	updates := s.skipped.updates
	s.skipped = skipped{}
	// The newest go first, so that no overwritten value is issued again.
	slices.SortFunc(updates, func(a, b skippedUpdate) int { return cmp.Compare(b.version, a.version) })
	var u wire.Decoded
	for _, kept := range updates {
		if p := s.progressOf(kept.Origin); kept.Seq > p.seq {
			if kept.Seq <= p.expected || s.overflow.find(kept.Origin, kept.Seq) != nil {
				heap.Push(&s.skipped, kept)
			}
			continue
		}
		u = wire.Decoded{Update: kept.Update, Deps: u.Deps[:0]}
		r := wire.NewReader(kept.Data)
		r.Data(&u) // Receive has decoded it before
		s.correct(s.changeOf(&u.Record), now)
	}
}
