package replica

import "github.com/attunekv/attune/kvadapter"

// Over a [kvadapter.Bounded] backend a replica has two limits: memory for the index, and the capacity of the disk
// for keys and values. Eviction follows the tighter limit: the one of which the larger fraction is used.

// countBytes adds n to the bytes of keys and values.
func (x *index) countBytes(s *segment, n int64) {
	s.bytes += n
	if x.disk != nil { // other backends avoid this counter, which all cores would write
		x.diskBytes.Add(n)
	}
}

// diskUsage returns the number of bytes that count against the capacity of the disk.
func (x *index) diskUsage() int64 {
	return x.diskBytes.Load() + x.items.Load()*kvadapter.DiskOverhead
}

// diskIsFuller reports whether the capacity of the disk is the tighter limit now.
func (r *Replica) diskIsFuller() bool {
	if r.disk == nil {
		return false
	}
	memory := r.limit.Load()
	return memory == 0 || float64(r.diskUsage())/float64(r.disk.Capacity()) > float64(r.Usage())/float64(memory)
}

// tighterLimit returns the tighter limit, in bytes; 0 means no limit.
func (r *Replica) tighterLimit() int64 {
	if r.diskIsFuller() {
		return r.disk.Capacity()
	}
	return r.limit.Load()
}

// fill returns the bytes that count against the tighter limit, and that limit.
func (r *Replica) fill() (usage, limit int64) {
	if r.diskIsFuller() {
		return r.diskUsage(), r.disk.Capacity()
	}
	return r.Usage(), r.limit.Load()
}

// roundBytes is how many bytes are added in a round of [use], as [Replica.Footprint] counts them now.
func (r *Replica) roundBytes() int64 {
	if r.diskIsFuller() {
		return r.disk.Capacity() / roundsPerLimit
	}
	return r.use.round.Load()
}
