package shard

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/writebehind"
)

// fetchRounds limits the fetches for one read whose key is overwritten during each fetch.
const fetchRounds = 64

// readAhead holds the values that are fetched from a backend in one round trip, for the current read and for later
// reads in the pipeline. The replica's queue owns them while the fetch is in flight.
type readAhead struct {
	writebehind.Read
	from   int   // the index in the pipeline of the first read
	slots  []int // slots[i] is the index in Got for command from+i, or notFetched
	rounds int   // number of fetches made for the current read

	repairs []*repair // of the values that the fetch has not found
}

const notFetched = -1

// reset drops the fetched values and releases their memory.
func (a *readAhead) reset() {
	a.slots, a.repairs = a.slots[:0], nil
	clear(a.Got)
	a.Keys, a.Got, a.rounds, a.Done = a.Keys[:0], a.Got[:0], 0, nil
}

// loadRemote reads an item whose value is in a backend outside this process. It may leave a fetch pending.
// Only values are fetched ahead: each read consults the index when it executes, so reads observe writes in order.
func (x *Executor) loadRemote(op *attune.Op, index int, bump bool) (attune.Item, error) {
	if x.Scratch.ahead == nil {
		x.Scratch.ahead = new(readAhead)
	}
	a := x.Scratch.ahead
	for {
		var none replica.Got
		got := &none
		if i := index - a.from; i >= 0 && i < len(a.slots) && a.slots[i] != notFetched {
			got = &a.Got[a.slots[i]]
		}
		item, ok, err := x.shard.Replica.TryGet(op.Key, got, bump)
		if !ok && a.rounds == fetchRounds {
			ok, err = true, replica.ErrBusy
		}
		if ok {
			a.rounds = 0
			*got = replica.Got{} // only the response keeps the value in memory
			return item, err
		}
		if x.fetchAhead(index) {
			return attune.Item{}, nil
		}
	}
}

// fetchAhead requests the values of the read at index and later ones, up to the next write, fetchBytes or
// maxFetch. It returns false if the first read no longer needs a fetch.
func (x *Executor) fetchAhead(index int) bool {
	a := x.Scratch.ahead
	rounds := a.rounds
	a.reset()
	a.from, a.rounds = index, rounds+1
	size := 0 // bytes of the fetched values, which a client that does not read would pin
	for i := index; size < fetchBytes && len(a.Keys) < maxFetch; i++ {
		op, ok := x.Pipeline.OpAt(i)
		if !ok || (op != nil && !IsRead(op)) {
			break
		}
		a.slots = append(a.slots, notFetched)
		if op == nil {
			continue
		}
		x.shard.SetHash(&op.Key)
		var got replica.Got
		if op.NeedsValue() && x.shard.Replica.NeedsFetch(op.Key, &got) {
			size += got.Size
			a.slots[i-index] = len(a.Keys)
			a.Keys, a.Got = append(a.Keys, op.Key), append(a.Got, got)
		} else if i == index {
			return false // the value became available meanwhile
		}
	}
	a.Deadline, a.Timeout, a.Done = x.deadline(), consistency.ErrTimeout, x.Call.Done
	a.Reader = x.Reader
	x.pending = fetchRequest
	x.shard.Replica.Queue().Get(&a.Read)
	return true
}

// Lookup is a key that is about to be read or written.
type Lookup struct {
	Replica *replica.Replica
	Hash    attune.KeyHash
}

// PrefetchAll loads the memory of the lookups into the CPU cache. The lookups advance step by step together, so that
// their cache misses overlap. A single lookup gains nothing from that, and is skipped.
func PrefetchAll(lookups []Lookup) {
	for step := 0; step < index.PrefetchSteps && len(lookups) > 1; step++ {
		for _, l := range lookups {
			l.Replica.Prefetch(l.Hash, step)
		}
	}
}
