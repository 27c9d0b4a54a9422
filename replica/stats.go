package replica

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
	EvictedWithTTL   int64 // of the evicted items, those that had an expiry
	Expired          int64 // expired or flushed items whose memory was reclaimed
	ExpiredUnfetched int64 // of these, never read
	Flushed          int64 // lookups that found a flushed item
	Gone             int64 // reads that found the index entry and not its bytes
	Mismatched       int64 // of these, reads that found a record with another stamp or size
	Damages          int64 // times that the backend dropped damaged data
	Unrenewed        int64 // longer TTLs that were never sent to cache servers

	HotHits    int64 // reads served by the hot cache
	HotMisses  int64 // reads whose bytes had to be fetched
	HotEvicted int64 // values evicted from the hot cache
}

// Stats sums the counters, not atomically. It does not wait for an install.
func (r *Replica) Stats() Stats {
	st := Stats{Items: r.Index.Items(), Tombstones: r.Index.Tombstones(), IndexBytes: r.Index.Memory(), UsedBytes: r.Room.Usage(), Limit: r.Room.Limit(), Queued: r.queue.Len()}
	outlook := r.Missing.Outlook()
	st.Damages, st.Unrenewed = outlook.Damages, outlook.Unrenewed
	st.IndexBytes += r.Values.KeyMemory()
	st.BackendBytes, st.Capacity = r.Index.BackendBytes(), r.Room.BackendPart()
	st.Prefixes = int64(r.Index.Prefixes())
	st.HotBytes, st.HotEvicted = r.Values.Hot().Size(), r.Values.Hot().Evictions()
	sum := r.Index.SumCounters()
	st.Bytes, st.Stored, st.Flushed = sum.Bytes, sum.Stored, sum.Flushed
	st.Evicted, st.EvictedUnfetched, st.EvictedWithTTL = sum.Evicted, sum.EvictedUnfetched, sum.EvictedWithTTL
	st.Expired, st.ExpiredUnfetched = sum.Expired, sum.ExpiredUnfetched
	st.Gone, st.Mismatched = sum.Gone, sum.Mismatched
	st.HotHits, st.HotMisses = sum.HotHits, sum.HotMisses
	return st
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
	st.EvictedWithTTL += o.EvictedWithTTL
	st.Expired += o.Expired
	st.ExpiredUnfetched += o.ExpiredUnfetched
	st.Flushed += o.Flushed
	st.Gone += o.Gone
	st.Mismatched += o.Mismatched
	st.Damages += o.Damages
	st.Unrenewed += o.Unrenewed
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
