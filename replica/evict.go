package replica

import (
	"math/rand/v2"
	"unsafe"

	"github.com/attunekv/attune"
)

const (
	// samples is how many entries Victim compares. On zipf reads the hit rate then
	// is 0.1 points below exact LRU, without a list that every read must relink.
	samples = 8
	// sampleReach is how many entries Victim tries per sample, to skip tombstones and rules.
	sampleReach = 32
)

// Resize changes Options.MemoryLimit and HotCache. Above a smaller limit the engine evicts as
// usual; the cache shrinks at once. Calls must not overlap.
func (r *Replica) Resize(memoryLimit, hotCache int64) {
	r.limit.Store(memoryLimit)
	switch h := r.hot.Load(); {
	case r.memory != nil: // needs no cache
	case h == nil || hotCache <= 0:
		r.hot.Store(newHot(hotCache))
	default:
		h.resize(hotCache)
	}
}

// Over reports whether index and bytes together exceed the memory limit. Tombstones do not count:
// an eviction adds one, so it cannot free them, and their number has a bound of its own.
func (r *Replica) Over() bool {
	limit := r.limit.Load()
	return limit > 0 && r.Usage() > limit
}

// Excess is by how many bytes they exceed it, negative if they do not. Without a
// limit it means nothing.
func (r *Replica) Excess() int64 { return r.Usage() - r.limit.Load() }

// Usage is the bytes that count against the memory limit.
func (r *Replica) Usage() int64 {
	n := r.size.Load() - r.bare.Load()*int64(unsafe.Sizeof(entry{}))
	if r.memory != nil {
		n += r.memory.Used()
	}
	return n
}

// Fits reports whether an item of n bytes, key and value, could be kept if
// everything else were evicted. Engines ask before they evict everything else.
func (r *Replica) Fits(n int) bool {
	limit := r.limit.Load()
	return limit == 0 || r.memory == nil || int64(n) <= limit
}

// Takes checks that the backend would accept a value of size bytes, before the write is decided.
// Errors: those of [kvadapter.Keeper.Takes] and of [writebehind.Queue.Rejects].
func (r *Replica) Takes(key attune.Key, size int) error {
	if err := r.queue.Rejects(key); err != nil {
		return err
	}
	if r.keeper == nil {
		return nil
	}
	return r.keeper.Takes(key, size)
}

// Victim proposes the removal of one item: an expired or flushed one if found, else the least
// recently used of a random few, or of all if there are few; but not spare, for which space is
// being freed. ok is false when there is none. The change names the version it saw, so an item that
// was written meanwhile stays. With tombstones it is an eviction as in [Replica.Merge], not to be
// stamped, and the bytes of such items are freed on the way.
func (r *Replica) Victim(spare attune.KeyHash) (c attune.Change, ok bool) {
	now := r.now()
	var hash attune.KeyHash
	var version attune.Version
	best := ^uint64(0)
	compare := func(s *segment, e *entry, i uint32) (live bool) {
		if e.bare() || e.hash == spare {
			return false
		}
		if r.tombs && (e.version <= r.Floor() || e.expired(r.freed.Load())) {
			r.free(s, e, i) // no change is needed
			return false
		}
		used := e.usedAt()
		if r.dead(e, now) {
			used = 0
		}
		if used < best {
			best, hash, version, ok = used, e.hash, e.version, true
		}
		return true
	}
	live := r.items.Load()
	few := live < segments && live+r.bare.Load() < segments*sampleReach
	// One sample per segment: within one, the same entries are compared again and again, so a
	// segment with few old items would lose recently used ones.
	for n := 0; n < samples && !few; n++ {
		s := &r.segs[rand.Uint32N(segments)]
		s.mu.Lock()
		if s.n > 0 {
			for i, left := rand.Uint32N(s.n), min(s.n, sampleReach); left > 0 && !compare(s, s.at(i), i); left-- {
				i = (i + 1) % s.n
			}
		}
		s.mu.Unlock()
	}
	if !ok {
		// If live items are sparse, resume the last search, so that finding all of them costs one
		// round; if entries are few, search all.
		p := &r.victimScan
		p.Lock()
		for passed := 0; (few || !ok) && passed <= segments && r.items.Load() > 0; {
			r.walk(p, walkChunk, func(s *segment, e *entry, i uint32) { compare(s, e, i) })
			if p.pos == 0 {
				p.segment %= segments
				passed++
			}
		}
		p.Unlock()
	}
	if !ok {
		return c, false
	}
	if c = removal(hash, version); r.tombs {
		c.Item.Version = version
	}
	return c, true
}

// removal is the change that removes exactly one version of a key.
func removal(h attune.KeyHash, v attune.Version) attune.Change {
	return attune.Change{Key: attune.Key{Hash: h}, Item: attune.Item{Deleted: true}, Prior: v}
}

// Dead appends to out the removal of those among the next n entries of an
// endless round over the index that are expired at now (unix milliseconds) or
// flushed: with tombstones none, see Free. It ends early after one round, and never proposes an entry twice.
func (r *Replica) Dead(now int64, n int, out []attune.Change) []attune.Change {
	if r.tombs {
		return out
	}
	at, floor := since(now), r.Floor()
	r.cycle(&r.sweep, n, func(_ *segment, e *entry, _ uint32) {
		if e.expired(at) && !e.claims(at) || e.version <= floor {
			out = append(out, removal(e.hash, e.version))
		}
	})
	return out
}
