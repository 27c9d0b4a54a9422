// Package indexaudit checks the invariants of an index, for the tests of a replica and of its parts. It reads private fields
// by reflection, so that the index has no code that only tests call.
package indexaudit

import (
	"reflect"

	"github.com/attunekv/attune/replica/index"
)

// Reporter is the part of a test that receives failures.
type Reporter interface {
	Helper()
	Errorf(format string, args ...any)
}

// Totals are what the entries of an index add up to. Bytes is of keys and values, and Memory of the segments.
type Totals struct{ Items, Tombstones, Bytes, Memory int64 }

// Run compares the tables and the counters of an index with its entries.
func Run(t Reporter, x *index.Index) (sum Totals) {
	t.Helper()
	var expiring int64
	for i := range index.Segments {
		s := x.SegmentAt(i)
		s.Lock()
		checkLinks(t, x, i)
		var bytes int64
		for j := range s.Len() {
			e := s.At(j)
			bytes += e.Bytes()
			switch {
			case !e.Bare():
				sum.Items++
			case e.Record != 0:
				t.Errorf("segment %d: bare entry %d has a record", i, j)
			default:
				sum.Tombstones++
			}
			if e.Expires() != 0 {
				expiring++
			}
		}
		if bytes != s.Bytes {
			t.Errorf("segment %d: %d bytes, want %d", i, s.Bytes, bytes)
		}
		sum.Bytes += bytes
		sum.Memory += s.Memory()
		s.Unlock()
	}
	if x.Items() != sum.Items || x.Tombstones() != sum.Tombstones || x.Expiring() != expiring {
		t.Errorf("%d items, %d tombstones, %d expiring; want %d, %d, %d", x.Items(), x.Tombstones(), x.Expiring(), sum.Items, sum.Tombstones, expiring)
	}
	return sum
}

// checkLinks checks the hash table and the list of origins of a locked segment.
func checkLinks(t Reporter, x *index.Index, number int) {
	t.Helper()
	s := x.SegmentAt(number)
	var owners []uint64
	for _, chunk := range private(s, "origins").Seq2() {
		for _, origin := range chunk.Seq2() {
			owners = append(owners, origin.FieldByName("owner").Uint())
		}
	}
	linked, origins := 0, 0
	for _, slot := range private(s, "table").Seq2() {
		if !slot.IsZero() {
			linked++
		}
	}
	for j := range s.Len() {
		e := s.At(j)
		if hasOrigin := private(e, "sized").Uint()&(index.MaxSize+1) != 0; hasOrigin {
			origins++
			if owner := owners[private(e, "flagsOrOrigin").Uint()]; owner != uint64(j) {
				t.Errorf("segment %d: entry %d has the origin of %d", number, j, owner)
			}
		}
		if e.Expires() > 1 && !e.Bare() && e.Expires() < latestBound(s, j) {
			t.Errorf("segment %d: the search for expired items would skip entry %d", number, j)
		}
		if found, at := s.Find(e.Hash()); found != e || at != j || x.Segment(e.Hash()) != s {
			t.Errorf("segment %d: entry %d is not found", number, j)
		}
	}
	if linked != int(s.Len()) || origins != len(owners) {
		t.Errorf("segment %d: %d of %d entries are linked, and %d have one of %d origins", number, linked, s.Len(), origins, len(owners))
	}
}

// latestBound returns the latest of the bounds of expiry that cover a position.
func latestBound(s *index.Segment, position uint32) uint64 {
	latest, pages := private(s, "soonest").Uint(), private(s, "pages")
	bound := func(page int, name string) uint64 {
		return pages.Index(page - 1).Elem().FieldByName("bounds").FieldByName(name).Uint()
	}
	own := int(position/index.PageLen) + 1
	for n := own; n <= pages.Len(); n += n & -n {
		latest = max(latest, bound(own, "own"), bound(n, "span"))
	}
	return latest
}

func private(of any, field string) reflect.Value {
	return reflect.ValueOf(of).Elem().FieldByName(field)
}
