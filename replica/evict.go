package replica

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/policy"
)

// Eviction is a policy for a replica that is full.
type Eviction uint8

// The policies. All of them remove expired and flushed items first.
const (
	Adaptive Eviction = iota // evicts, past their least age, the items with the fewest expected hits for their memory
	LRU                      // evicts the least recently used items
	None                     // evicts nothing: the engine rejects writes, see [Replica.HasCapacity]
)

var evictionNames = []string{"adaptive", "lru", "none"}

// String returns the name of the policy.
func (e Eviction) String() string { return evictionNames[e] }

// ParseEviction reads the name of a policy.
func ParseEviction(name string) (Eviction, error) {
	i := slices.Index(evictionNames, strings.ToLower(name))
	if i < 0 {
		return 0, fmt.Errorf("want one of %s, have %q", strings.Join(evictionNames, ", "), name)
	}
	return Eviction(i), nil
}

// SetEviction changes Options.Eviction.
func (r *Replica) SetEviction(e Eviction) { r.eviction.Store(uint32(e)) }

// Eviction is the current policy.
func (r *Replica) Eviction() Eviction { return Eviction(r.eviction.Load()) }

// Resize changes Options.MemoryLimit and HotCache. If the usage exceeds the new limit, the engine evicts as usual;
// the hot cache shrinks at once. Calls must not overlap.
func (r *Replica) Resize(memoryLimit, hotCache int64) {
	r.Room.SetLimit(memoryLimit)
	r.Values.ResizeHot(hotCache)
}

// Dead advances a cyclic pass over the index by n entries, and appends to out a removal for each entry that is
// flushed, or expired at now (unix milliseconds). With tombstones it appends nothing: see Free. It ends early after
// one round, and never proposes an entry twice.
func (r *Replica) Dead(now int64, n int, out []attune.Change) []attune.Change {
	if r.Index.KeepsTombstones() {
		return out
	}
	at, floor := index.Time(now), r.Index.Floor()
	r.Index.Cycle(&r.sweep, n, func(_ *index.Segment, e *index.Entry, _ uint32) {
		if (e.Expired(at) && !e.Claims(at)) || e.Version() <= floor {
			out = append(out, index.Removal(e.Hash(), e.Version()))
		}
	})
	return out
}

// inUseFor is how long an item counts as in use after a read, for IdleMissing, in milliseconds.
const inUseFor = 60_000

// IdleMissing proposes, in batches, the eviction of the idle items whose values are missing. It is for cache servers that
// have no room for them, so that is no loss of data. With anyAge, an unread item need not have reached the least age.
func (r *Replica) IdleMissing(ctx context.Context, anyAge bool, remove func(context.Context, []attune.Change)) {
	if !r.Room.Evicts() {
		return
	}
	now, cutoff := r.Index.Now(), r.cutoff()
	if anyAge {
		cutoff = policy.Cutoff(now)
	}
	idle := func(e *index.Entry) bool {
		oldAndUnread := e.Uses() == 0 && !cutoff.Young(e.UsedAt())
		return oldAndUnread || e.Idle(now) > inUseFor
	}
	for removals := range r.Missing.Items(ctx, idle) {
		r.observeEvictions(ServersCrowded, removals...)
		remove(ctx, removals)
	}
}
