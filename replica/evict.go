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
	// sampleReach is how many entries Victim tries per sample, to skip tombstones.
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
	n := r.index.Load() - r.bare.Load()*int64(unsafe.Sizeof(entry{}))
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
// Errors: those of [kvadapter.Bounded] and of [writebehind.Queue.Rejects].
func (r *Replica) Takes(key attune.Key, size int) error {
	if err := r.queue.Rejects(key); err != nil {
		return err
	}
	if r.bounded == nil {
		return nil
	}
	return r.bounded.Takes(key, size)
}

// Victim proposes the removal of one item: an expired or flushed one if found, else the least
// recently used of a random few, or of all if there are few; but not spare, for which space is
// being freed. ok is false when there is none. The change names the version it saw, so an item that
// was written meanwhile stays. With tombstones it is an eviction as in [Replica.Merge], not to be
// stamped, and the bytes of such items are freed on the way.
func (r *Replica) Victim(spare attune.KeyHash) (c attune.Change, ok bool) {
	now := r.now()
	if r.tombs {
		return r.liveVictim(spare, now)
	}
	best := ^uint64(0)
	look := func(e *entry) {
		if e.hash == spare || e.rule() {
			return
		}
		used := e.usedAt()
		if r.dead(e, now) {
			used = 0
		}
		if used < best {
			best, c, ok = used, removal(e), true
		}
	}
	// One sample per segment: within one, the same entries are compared again and again, so a
	// segment with few old items would lose recently used ones.
	sampled := r.Len() >= segments
	if sampled {
		for range samples {
			s := &r.segs[rand.Uint32N(segments)]
			s.mu.Lock()
			if s.n > 0 {
				i := rand.Uint32N(s.n)
				for left := s.n; left > 0 && s.at(i).rule(); left-- {
					i = (i + 1) % s.n
				}
				look(s.at(i))
			}
			s.mu.Unlock()
		}
		sampled = ok
	}
	if !sampled {
		r.walkAll(func(_ *segment, e *entry, _ uint32) { look(e) })
	}
	return c, ok
}

// liveVictim is Victim for an index with tombstones.
func (r *Replica) liveVictim(spare attune.KeyHash, now uint64) (c attune.Change, ok bool) {
	best := ^uint64(0)
	look := func(s *segment, e *entry, i uint32) (live bool) {
		if e.bare() || e.hash == spare {
			return false
		}
		if e.mark(r.Floor()) == 0 || e.expired(r.freed.Load()) {
			r.free(s, e, i) // no change is needed
			return false
		}
		used := e.usedAt()
		if r.dead(e, now) {
			used = 0
		}
		if used < best {
			best, c, ok = used, eviction(e), true
		}
		return true
	}
	live := r.items.Load()
	few := live < segments && live+r.bare.Load() < segments*sampleReach
	if !few {
		for range samples {
			s := &r.segs[rand.Uint32N(segments)]
			s.mu.Lock()
			if s.n > 0 {
				for i, left := rand.Uint32N(s.n), min(s.n, sampleReach); left > 0 && !look(s, s.at(i), i); left-- {
					i = (i + 1) % s.n
				}
			}
			s.mu.Unlock()
		}
	}
	if ok && !few {
		return c, ok
	}
	// If live items are sparse, resume the last search, so that finding all of them costs one
	// round; if entries are few, search all.
	p := &r.victimScan
	p.Lock()
	defer p.Unlock()
	for passed := 0; (few || !ok) && passed <= segments && r.items.Load() > 0; {
		r.walk(p, walkChunk, func(s *segment, e *entry, i uint32) { look(s, e, i) })
		if p.pos == 0 {
			p.segment %= segments
			passed++
		}
	}
	return c, ok
}

// removal is the change that removes exactly e.
func removal(e *entry) attune.Change {
	return attune.Change{Key: attune.Key{Hash: e.hash}, Item: attune.Item{Deleted: true}, Prior: e.version}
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
			out = append(out, removal(e))
		}
	})
	return out
}
