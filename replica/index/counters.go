package index

// Counters are the statistics of a segment, which its lock guards. They are described with the replica's Stats.
type Counters struct {
	Bytes int64 // bytes of keys and values

	Stored           int64
	Evicted          int64
	EvictedUnfetched int64
	EvictedWithTTL   int64
	Expired          int64
	ExpiredUnfetched int64
	Flushed          int64
	Gone             int64
	Mismatched       int64
	HotHits          int64
	HotMisses        int64
}

// add adds the counters of another segment.
func (c *Counters) add(o *Counters) {
	c.Bytes += o.Bytes
	c.Stored += o.Stored
	c.Evicted += o.Evicted
	c.EvictedUnfetched += o.EvictedUnfetched
	c.EvictedWithTTL += o.EvictedWithTTL
	c.Expired += o.Expired
	c.ExpiredUnfetched += o.ExpiredUnfetched
	c.Flushed += o.Flushed
	c.Gone += o.Gone
	c.Mismatched += o.Mismatched
	c.HotHits += o.HotHits
	c.HotMisses += o.HotMisses
}

// CountExpiry counts a reclaimed expired or flushed item.
func (c *Counters) CountExpiry(e *Entry) {
	c.Expired++
	if e.meta&metaFetched == 0 {
		c.ExpiredUnfetched++
	}
}

// CountRemoval counts an item whose bytes are removed.
func (c *Counters) CountRemoval(e *Entry, dead, evicted bool) {
	switch {
	case dead:
		c.CountExpiry(e)
	case evicted:
		c.Evicted++
		if e.meta&metaFetched == 0 {
			c.EvictedUnfetched++
		}
		if e.Expires() != 0 {
			c.EvictedWithTTL++
		}
	}
}

// CountMissing counts a read whose bytes the backend did not have. others is set if the backend had other bytes for the
// key.
func (c *Counters) CountMissing(others bool) {
	c.Gone++
	if others {
		c.Mismatched++
	}
}

// SumCounters adds up the counters of all segments. During an install it returns the sum at its beginning.
func (x *Index) SumCounters() (sum Counters) {
	for i := range x.segs {
		s := &x.segs[i]
		if g := s.lockOrGate(); g != nil {
			return g.before
		}
		sum.add(&s.Counters)
		s.Unlock()
	}
	return sum
}

// ItemBytes is the size of all keys and values.
func (x *Index) ItemBytes() (size int64) {
	for i := range x.segs {
		s := &x.segs[i]
		s.Lock()
		size += s.Bytes
		s.Unlock()
	}
	return size
}

// Received counts the entries, keys and records that peers have sent or offered. It shows the progress of a
// state transfer while the size of the index does not change.
func (x *Index) Received() int64 { return x.received.Load() }

// Worked returns Received, plus the entries that installs, searches for missing values, audits and saved states have
// handled since Open. It shows that such work makes progress.
func (x *Index) Worked() int64 { return x.Received() + x.worked.Load() }

// NoteWork adds to Worked the entries of a step of such work.
func (x *Index) NoteWork(entries int64) { x.worked.Add(entries) }

// NoteReceived adds to Received.
func (x *Index) NoteReceived(n int64) { x.received.Add(n) }
