package replica

import "github.com/attunekv/attune/kvadapter"

// counters are a segment's part of Stats, under its lock.
type counters struct {
	bytes   int64 // bytes of keys and values
	counted int64 // bytes of this segment's memory that index.size includes

	stored           int64
	evicted          int64
	evictedUnfetched int64
	expired          int64
	expiredUnfetched int64
	flushed          int64
	gone             int64
	mismatched       int64
	hotHits          int64
	hotMisses        int64
}

// add adds the counters that Stats reports.
func (c *counters) add(o *counters) {
	c.bytes += o.bytes
	c.stored += o.stored
	c.evicted += o.evicted
	c.evictedUnfetched += o.evictedUnfetched
	c.expired += o.expired
	c.expiredUnfetched += o.expiredUnfetched
	c.flushed += o.flushed
	c.gone += o.gone
	c.mismatched += o.mismatched
	c.hotHits += o.hotHits
	c.hotMisses += o.hotMisses
}

// expire counts a reclaimed expired or flushed item.
func (c *counters) expire(e *entry) {
	c.expired++
	if e.meta&metaFetched == 0 {
		c.expiredUnfetched++
	}
}

// countRemoval counts an item whose bytes are removed.
func (c *counters) countRemoval(e *entry, dead, evicted bool) {
	switch {
	case dead:
		c.expire(e)
	case evicted:
		c.evicted++
		if e.meta&metaFetched == 0 {
			c.evictedUnfetched++
		}
	}
}

// lost counts a read whose bytes the backend did not have. others is set if the backend had other bytes for the
// key.
func (c *counters) lost(others bool) {
	c.gone++
	if others {
		c.mismatched++
	}
}

// Stats are metrics of a Replica. Those named in the past tense count since Open.
type Stats struct {
	Items        int64 // in the index, expired and flushed ones until removed
	Tombstones   int64 // entries without bytes: those kept by Options.Tombstones, and the rules of Prefixes
	Bytes        int64 // keys and values of Items
	IndexBytes   int64 // memory the index takes, with the keys that it keeps for cache servers
	UsedBytes    int64 // IndexBytes without uncharged tombstones, plus an in-process backend
	Limit        int64 // limit on UsedBytes; 0 means none
	BackendBytes int64 // what the items take in a backend that has a capacity
	Capacity     int64 // limit on BackendBytes, without what may still be borrowed; 0 means none
	Queued       int64 // keys in the write-behind queue
	HotBytes     int64 // memory the hot values take, besides UsedBytes
	Prefixes     int64 // flushed prefixes whose rules are not removed yet

	Stored           int64 // items written with new bytes
	Evicted          int64 // live items removed, for capacity or because their bytes were lost
	EvictedUnfetched int64 // of these, never read
	Expired          int64 // expired or flushed items whose memory was reclaimed
	ExpiredUnfetched int64 // of these, never read
	Flushed          int64 // lookups that found a flushed item
	Gone             int64 // reads that found the index entry and not its bytes
	Mismatched       int64 // of these, reads that found a record with another stamp or size
	Damages          int64 // times that the backend dropped damaged data

	HotHits    int64 // reads served by the hot cache
	HotMisses  int64 // reads whose bytes had to be fetched
	HotEvicted int64 // values evicted from the hot cache
}

// Stats sums the counters, not atomically. It does not wait for an install.
func (r *Replica) Stats() Stats {
	st := Stats{Items: r.items.Load(), Tombstones: r.bare.Load(), IndexBytes: r.size.Load(), UsedBytes: r.Usage(), Limit: r.limit.Load(), Queued: r.queue.Len()}
	if m, ok := r.backend.(kvadapter.SelfRepairer); ok {
		st.Damages = m.Damages()
	}
	if r.servers != nil {
		st.IndexBytes += r.records.Used()
	}
	st.BackendBytes, st.Capacity = r.backendUsage.Load(), r.BackendPart()
	st.Prefixes = int64(r.Prefixes())
	st.HotBytes, st.HotEvicted = r.hot.Load().size(), r.hot.Load().evictions()
	sum := r.sumCounters()
	st.Bytes, st.Stored, st.Flushed = sum.bytes, sum.stored, sum.flushed
	st.Evicted, st.EvictedUnfetched = sum.evicted, sum.evictedUnfetched
	st.Expired, st.ExpiredUnfetched = sum.expired, sum.expiredUnfetched
	st.Gone, st.Mismatched = sum.gone, sum.mismatched
	st.HotHits, st.HotMisses = sum.hotHits, sum.hotMisses
	return st
}

// sumCounters adds up the counters of all segments. During an install it returns the sum at its beginning.
func (x *index) sumCounters() (sum counters) {
	for i := range x.segs {
		s := &x.segs[i]
		if g := s.mu.lockOrGate(); g != nil {
			return g.before
		}
		sum.add(&s.counters)
		s.mu.Unlock()
	}
	return sum
}

// Add adds the metrics of another replica.
func (st *Stats) Add(o Stats) {
	st.Items += o.Items
	st.Tombstones += o.Tombstones
	st.Prefixes = max(st.Prefixes, o.Prefixes) // every shard has every rule, and its own limit
	st.Bytes += o.Bytes
	st.IndexBytes += o.IndexBytes
	st.UsedBytes += o.UsedBytes
	st.Limit += o.Limit
	st.BackendBytes += o.BackendBytes
	st.Capacity += o.Capacity
	st.Queued += o.Queued
	st.Stored += o.Stored
	st.Evicted += o.Evicted
	st.EvictedUnfetched += o.EvictedUnfetched
	st.Expired += o.Expired
	st.ExpiredUnfetched += o.ExpiredUnfetched
	st.Flushed += o.Flushed
	st.Gone += o.Gone
	st.Mismatched += o.Mismatched
	st.Damages += o.Damages
	st.HotBytes += o.HotBytes
	st.HotHits += o.HotHits
	st.HotMisses += o.HotMisses
	st.HotEvicted += o.HotEvicted
}

// Counters returns the metrics that count since Open, without the others.
func (st Stats) Counters() Stats {
	st.Items, st.Tombstones, st.Bytes, st.IndexBytes, st.UsedBytes, st.Limit, st.Queued, st.HotBytes = 0, 0, 0, 0, 0, 0, 0, 0
	st.Prefixes, st.BackendBytes, st.Capacity = 0, 0, 0
	return st
}
