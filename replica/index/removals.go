package index

import (
	"slices"

	"github.com/attunekv/attune"
)

// Each segment lists its newest removals, so that attune explain can say why a key is missing. A removal costs one store at the end of
// a list, and only a question searches that.

// Cause says why an item was removed.
type Cause uint8

// The causes.
const (
	Deleted Cause = iota
	Evicted
	Expired
	Flushed

	causeBits = 3
)

// String returns the cause as a participle.
func (c Cause) String() string { return [...]string{"deleted", "evicted", "expired", "flushed"}[c] }

const (
	// A list gets room for one removal for each itemsPerRemoval entries of its segment. It is resized when it is full, and that
	// figure is off by more than one. So it takes at most 2 bytes an entry.
	itemsPerRemoval = 5
	minRemovals     = 4
	removalSize     = 8
)

// removal is the record of one.
type removal struct {
	tag     uint32 // 30 bits of the key's hash, and the Cause
	seconds uint32 // since Epoch, rounded down
}

func tagOf(h attune.KeyHash) uint32 { return uint32(h[0]) &^ causeBits }

// removals is the list of a segment.
type removals struct {
	list []removal // in the order in which they were recorded
	// since is the second from which on no removal has been forgotten. It is 0 if none has.
	since uint32
}

// makeRoom is called when the list of a segment with so many entries is full. It lets the list grow, or forgets its oldest quarter.
func (rs *removals) makeRoom(entries int) {
	room := func(itemsPerRemoval int) int { return max(entries/itemsPerRemoval, minRemovals) }
	size := cap(rs.list)
	if size < room(itemsPerRemoval+1) { // in small steps, as all lists fill at the first evictions, and their memory causes more
		size = min(size+size/8+minRemovals, room(itemsPerRemoval))
		rs.list = append(make([]removal, 0, size), rs.list...)
		return
	}
	if size > room(itemsPerRemoval-1) {
		size = room(itemsPerRemoval)
	}
	forgotten := len(rs.list) - size*3/4
	for _, r := range rs.list[:forgotten] {
		rs.since = max(rs.since, r.seconds+1)
	}
	kept := rs.list[forgotten:]
	if size != cap(rs.list) {
		rs.list = make([]removal, 0, size)
	}
	rs.list = append(rs.list[:0], kept...)
}

// Remember records the removal of a key of s. at is in the format of an entry.
func (x *Index) Remember(s *Segment, h attune.KeyHash, cause Cause, at uint64) {
	rs := &s.removals
	if len(rs.list) == cap(rs.list) {
		rs.makeRoom(int(s.n))
		x.Account(s)
	}
	rs.list = append(rs.list, removal{tagOf(h) | uint32(cause), uint32(at / 1000)})
}

// ForgetRemovals is called when the entries of s are replaced by those of a snapshot, which does not say what has been removed.
func (x *Index) ForgetRemovals(s *Segment) {
	s.removals = removals{since: uint32(x.Now()/1000) + 1}
	x.Account(s)
}

// Recall returns the newest removal of a key, and its time in unix milliseconds, which may be up to a second early. With a chance of
// one in a billion for each record, it is that of another key.
func (s *Segment) Recall(h attune.KeyHash) (cause Cause, at int64, found bool) {
	for _, r := range slices.Backward(s.removals.list) {
		if r.tag&^causeBits == tagOf(h) {
			return Cause(r.tag & causeBits), int64(r.seconds)*1000 + Epoch, true
		}
	}
	return 0, 0, false
}

// RemembersSince returns the time, in unix milliseconds, from which on s has a record of each removal.
func (x *Index) RemembersSince(s *Segment) int64 {
	return max(int64(s.removals.since)*1000+Epoch, x.began)
}
