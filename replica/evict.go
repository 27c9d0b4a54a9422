package replica

import (
	"fmt"
	"slices"
	"strings"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/room"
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
	all, alone := float64(memoryLimit), &Member{Replica: r, Kind: room.Memory}
	alone.Grant(room.Grant{Limit: all, Most: all, Share: all})
	r.ResizeHot(hotCache)
}

// ResizeHot is Resize for a member of a pool, which sets the limit.
func (r *Replica) ResizeHot(hotCache int64) {
	switch h := r.hot.Load(); {
	case r.memory != nil: // needs no cache
	case h == nil || hotCache <= 0:
		r.hot.Store(newHot(hotCache))
	default:
		h.resize(hotCache)
	}
}

// Over reports whether index and bytes together exceed the memory limit, or the items the capacity of the backend.
// Tombstones count only as far as [Replica.ChargeTombstones] has charged them.
func (r *Replica) Over() bool { return r.OverWith(0) }

// OverWith is Over after changes that grow the usage by pending bytes.
func (r *Replica) OverWith(pending int64) bool {
	usage, limit := r.fill()
	return limit > 0 && usage+pending > limit
}

// Excess returns by how many bytes the usage exceeds the tighter limit; it is negative below the limit. Without a
// limit the result is meaningless.
func (r *Replica) Excess() int64 {
	usage, limit := r.fill()
	return usage - limit
}

// Usage returns the number of bytes that count against the memory limit.
func (r *Replica) Usage() int64 {
	n := max(r.Index.Memory()-r.Index.Tombstones()*TombstoneBytes, index.EntrySize) // in a full table, tombstones take less
	if r.records != nil {
		n += r.records.Used()
	}
	if r.memory != nil {
		n += r.charged.Load()
	}
	return n + r.Index.Items()*r.tombstoneReserve()
}

// tombstoneReserve returns how many bytes each item counts for the tombstones that may come. An eviction frees little
// memory over an external backend, as it turns an entry into a tombstone. So up to a ninth of the limit is kept for them.
// With more, a full index of the first releases, whose items count 72 bytes, would not fit after an upgrade.
func (r *Replica) tombstoneReserve() int64 {
	if r.Index.KeepsTombstones() && r.memory == nil {
		return 8
	}
	return 0
}

// TombstoneBytes is the memory of a tombstone. The limit counts it only after [Replica.ChargeTombstones].
const TombstoneBytes = index.Overhead

// recordOverhead is the approximate memory of a record besides its key and value, in bytes.
const recordOverhead = 8

// Footprint estimates what an item counts against the tighter limit, by the lengths of its key and value.
func (r *Replica) Footprint(key, value int) int64 {
	if r.tighterCapacity() > 0 {
		return r.Index.Cost()(key, value)
	}
	if r.servers != nil {
		return index.Overhead + r.tombstoneReserve() + keyMemory(key)
	}
	if r.memory == nil {
		return index.Overhead + r.tombstoneReserve()
	}
	return index.Overhead + recordOverhead + int64(key) + int64(value)
}

func (r *Replica) footprint(e *index.Entry) int64 { return r.Footprint(e.KeyLen(), e.Size()) }

// FootprintOf is the Footprint of the item of a key, or 0 if it has none.
func (r *Replica) FootprintOf(h attune.KeyHash) int64 {
	s := r.Index.Segment(h)
	s.Lock()
	defer s.Unlock()
	if e, _ := s.Find(h); e != nil {
		return r.footprint(e)
	}
	return 0
}

// Growth estimates by how much Usage grows if c replaces old, which may be the zero Item.
func (r *Replica) Growth(c *attune.Change, old *attune.Item) (bytes int64) {
	if old.Version != 0 && !old.Deleted {
		bytes -= r.Footprint(len(c.Key.Text), old.Size)
	}
	if !c.Item.Deleted {
		bytes += r.Footprint(len(c.Key.Text), c.Item.Size)
	}
	return bytes
}

// HasCapacity reports whether the replica stays within its limit if c, the result of op, replaces old, after other
// changes that grow Usage by pending bytes. Engines call it if the policy is None. A value that is no longer than
// the old one always fits, and so does another digit of a counter.
func (r *Replica) HasCapacity(op *attune.Op, c *attune.Change, old *attune.Item, pending int64) bool {
	growth := r.Growth(c, old)
	counts := op.Verb == attune.Incr || op.Verb == attune.Decr
	addsDigit := counts && growth < index.Overhead
	if r.tighterLimit() == 0 || growth <= 0 || addsDigit {
		return true
	}
	return r.Excess()+pending+growth <= 0
}

// Fits reports whether an item of n bytes, key and value, could be kept if
// everything else were evicted. Engines ask before they evict everything else.
func (r *Replica) Fits(n int) bool {
	if r.disk != nil {
		return int64(n)+kvadapter.DiskOverhead <= r.capacity()
	}
	most := int64(r.Granted(room.Memory).Most)
	return most == 0 || r.memory == nil || int64(n) <= most
}

// Takes checks that the backend would accept a value of size bytes, before the write is decided.
// Errors: those of [kvadapter.Expirer.Takes] and of [writebehind.Queue.Rejects].
func (r *Replica) Takes(key attune.Key, size int) error {
	if err := r.queue.Rejects(key); err != nil {
		return err
	}
	if r.servers == nil {
		return nil
	}
	return r.servers.Takes(key, size)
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
