package index

import (
	"math/rand/v2"
	"testing"
	"unsafe"

	"github.com/attunekv/attune"
)

// expireAt writes an item of the first segment.
func expireAt(x *Index, key, at uint64) {
	s, h := x.SegmentAt(0), attune.KeyHash{0, key * 0x9e3779b97f4a7c15}
	e, i := s.Find(h)
	var edit Edit
	if e == nil {
		e, edit = x.Add(s, h)
	} else {
		edit = x.Change(s, e, i)
	}
	x.Set(s, e, &attune.Item{Version: 1, Stored: 1, CAS: 1, Expires: Epoch + int64(at)}, 1)
	x.Commit(s, e, edit)
}

// removeExpired makes a pass, and returns how many entries it has read.
func removeExpired(x *Index, at uint64) (read int) {
	var p Pass
	for x.BeginExpired(&p); !p.Done(); {
		read += x.WalkExpired(&p, at, func(s *Segment, e *Entry, i uint32) {
			if e.Expired(at) {
				x.Remove(s, i)
			}
		})
	}
	return read
}

func TestPassFindsAllExpiredItems(t *testing.T) {
	for seed, keys := range []uint64{10, 60, 300, 3000} {
		random, x := rand.New(rand.NewPCG(uint64(seed), 1)), new(Index)
		x.Init(Options{})
		s := x.SegmentAt(0)
		for now := uint64(2); now < 3000; now++ {
			for range random.Uint64N(now/300%2*20 + 2) { // the segment grows and shrinks
				expireAt(x, random.Uint64N(keys), now+random.Uint64N(4<<random.IntN(10)))
			}
			if s.Len() > 0 {
				x.Remove(s, random.Uint32N(s.Len()))
			}
			removeExpired(x, now)
			for i := range s.Len() {
				if expires := s.At(i).Expires(); expires <= now || expires < x.Soonest() {
					t.Fatalf("%d keys, at %d: an item expires at %d, and Soonest is %d", keys, now, expires, x.Soonest())
				}
			}
		}
	}
}

func TestNextDueIgnoresExpiriesThatWerePutOff(t *testing.T) {
	for _, items := range []uint64{1, 1000} {
		x := new(Index)
		x.Init(Options{})
		for _, expires := range []uint64{100, 1000} {
			for key := range items {
				expireAt(x, key, expires)
			}
		}
		if next := x.NextDue(200); next != 1000 {
			t.Errorf("%d items: the next is due at %d", items, next)
		}
		expireAt(x, 0, 150)
		if next := x.NextDue(200); next != 150 {
			t.Errorf("%d items, of which one has expired: the next is due at %d", items, next)
		}
	}
}

func TestSearchCostsWhatExpires(t *testing.T) {
	const items, expiring = 50_000, 10
	x := new(Index)
	x.Init(Options{})
	for _, expires := range []uint64{100, 1000} { // as for sessions that are touched
		for key := range uint64(items) {
			expireAt(x, key, expires)
		}
	}
	x.SetTime(Epoch + 200)
	x.Cycle(new(Pass), items, func(*Segment, *Entry, uint32) {})
	for i := range uint64(expiring) {
		expireAt(x, i*items/expiring, 300)
	}
	if read := removeExpired(x, 300); read > expiring*PageLen || x.Items() != items-expiring {
		t.Errorf("%d entries were read to remove %d", read, items-x.Items())
	}
	if read := removeExpired(x, 999); read > 0 || x.Soonest() != 1000 {
		t.Errorf("%d entries were read in vain, and Soonest is %d", read, x.Soonest())
	}
	if size := unsafe.Sizeof(page{}); size > pageSize {
		t.Errorf("a page has %d bytes", size)
	}
}
