package state

import (
	"bytes"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/attunekv/attune/consistency/gossip/wire"
)

// bytesOf has a value of so many.
func bytesOf(n int) []byte { return []byte(strings.Repeat("v", n)) }

func TestRingIsBounded(t *testing.T) {
	r := newRing(1, 1<<10)
	for seq := uint64(1); seq <= 3000; seq++ {
		r.add(wire.Update{Origin: 1 + seq%2, Seq: seq, Data: bytesOf(100)})
		if r.bytes > 1<<10 {
			t.Fatalf("%d bytes", r.bytes)
		}
		if u := r.At(r.Next() - 1); u.Seq != seq {
			t.Fatalf("the newest is %d, want %d", u.Seq, seq)
		}
	}
	if n := r.Next() - r.first; n != 6 { // of 164 each
		t.Errorf("%d are kept", n)
	}
	if r.dropped[1] != 2994 || r.dropped[2] != 2993 {
		t.Errorf("dropped: %v", r.dropped)
	}
	if len(r.pages) > 2 {
		t.Errorf("%d places for 6", len(r.pages)*pagePlaces)
	}
	r.add(wire.Update{Origin: 1, Seq: 3002, Data: bytesOf(5000)}) // the newest is always kept
	if r.Next()-r.first != 1 {
		t.Error("others are kept beyond the limit")
	}
	// Updates that are not in the journal yet are kept, even beyond the limit.
	r.keep = r.Next()
	for seq := uint64(3003); seq < 3103; seq++ {
		r.add(wire.Update{Origin: 1, Seq: seq, Data: bytesOf(100)})
	}
	if r.Next()-r.keep != 100 || r.first != r.keep {
		t.Errorf("kept %d to %d, want %d", r.first, r.Next(), r.keep)
	}
	r.keep = r.Next()
	r.add(wire.Update{Origin: 1, Seq: 3103, Data: bytesOf(100)})
	if r.bytes > 1<<10 {
		t.Errorf("%d bytes after they were written", r.bytes)
	}
}

// TestBulkTheRingKeepsWhatItIsGiven: small updates and large ones, in any order; it changes none that
// it was given, and dropped ones take no memory.
func TestBulkTheRingKeepsWhatItIsGiven(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	sizes := []int{0, 1, 100, 3000, ringOwn - 1, ringOwn, chunkSize, 2 * chunkSize}
	for range 20 {
		const limit = 2 << 20
		r := newRing(1, limit)
		given := make(map[uint64][]byte) // by seq
		for seq := uint64(1); seq <= 2000; seq++ {
			n := sizes[rng.IntN(len(sizes))]
			if rng.IntN(3) > 0 {
				n = 100
			}
			data := bytes.Repeat([]byte{byte(seq)}, n)
			given[seq] = data
			r.add(wire.Update{Origin: 1, Seq: seq, Data: data})
			for _, pos := range []uint64{r.first, r.first + rng.Uint64N(r.Next()-r.first), r.Next() - 1} {
				if u := r.At(pos); len(u.Data) != len(given[u.Seq]) || bytes.Count(u.Data, []byte{byte(u.Seq)}) != len(u.Data) {
					t.Fatalf("at %d is update %d, of %d bytes that are not its own", pos, u.Seq, len(u.Data))
				}
			}
		}
		for seq, data := range given {
			if bytes.Count(data, []byte{byte(seq)}) != len(data) {
				t.Fatalf("update %d was written over", seq)
			}
		}
		takes := 0
		for _, c := range r.chunks {
			takes += cap(c.data)
		}
		if most := limit + 2*chunkSize; takes > most {
			t.Errorf("%d bytes are kept in %d chunks, at most %d should be", takes, len(r.chunks), most)
		}
	}
}

// Updates that a peer has not been sent may exceed the limit, but not the most.
func TestTheRingKeepsNeededUpdates(t *testing.T) {
	each := cost(100)
	r := newRing(1, 10*each)
	r.Needed, r.Most = 5, 30*each
	add := func(n int) {
		for range n {
			r.add(wire.Update{Origin: 1, Seq: r.Next() + 1, Data: make([]byte, 100)})
		}
	}
	add(25)
	if r.First() != 5 {
		t.Errorf("the ring begins at %d", r.First())
	}
	add(25)
	if r.bytes != r.Most {
		t.Errorf("the ring has %d bytes", r.bytes)
	}
	r.Needed = r.Next()
	r.trim()
	if r.bytes != r.Limit {
		t.Errorf("the ring has %d bytes after all was sent", r.bytes)
	}
}

// While a peer has not been sent own updates, those of other origins give way, however many arrive.
func TestOtherOriginsDoNotPushOutNeededUpdates(t *testing.T) {
	const limit, size = 4 * chunkSize, 1000
	r := newRing(1, limit)
	r.Most, r.OnlyOwnNeeded = 8*limit, true
	for seq := uint64(1); seq <= 3000; seq++ {
		if seq%10 == 0 {
			r.add(wire.Update{Origin: 1, Seq: seq / 10, Data: bytes.Repeat([]byte{byte(seq / 10)}, size)})
		}
		r.add(wire.Update{Origin: 2, Seq: seq, Data: bytes.Repeat([]byte{byte(seq)}, size)})
	}
	kept := make(map[uint64]int)
	for pos := r.First(); pos < r.Next(); pos++ {
		u := r.At(pos)
		if (u.Data == nil) != (u.Seq <= r.Dropped(u.Origin)) || bytes.Count(u.Data, []byte{byte(u.Seq)}) != len(u.Data) {
			t.Fatalf("update %d of origin %d has %d bytes, and %d are dropped", u.Seq, u.Origin, len(u.Data), r.Dropped(u.Origin))
		}
		kept[u.Origin] += len(u.Data) / size
	}
	if kept[1] != 300 || kept[2] != limit/size {
		t.Errorf("kept, by origin: %v", kept)
	}
	takes := 0
	for _, c := range r.chunks {
		takes += cap(c.data)
	}
	if most := 300*size + limit + 4*chunkSize; takes > most {
		t.Errorf("the chunks take %d bytes, at most %d should be", takes, most)
	}

	// The lists shrink again, although one chunk is never filled.
	r.Needed = math.MaxUint64
	for seq := uint64(3001); seq <= 6000; seq++ {
		r.add(wire.Update{Origin: 2, Seq: seq, Data: make([]byte, size)})
	}
	if r.bytes > limit || len(r.chunks) > 6 || len(r.pages) > 2 {
		t.Errorf("%d bytes in %d chunks, and %d places, after all was sent", r.bytes, len(r.chunks), len(r.pages)*pagePlaces)
	}
}

// To move the places would take time in proportion to the ring.
func TestRingKeepsItsPlacesWhereTheyAre(t *testing.T) {
	const holds = 10 * pagePlaces
	r := newRing(1, holds*cost(1))
	var places []*place
	for pos := range uint64(10 * holds) {
		r.add(wire.Update{Origin: 1, Seq: pos + 1, Data: bytesOf(1)})
		places = append(places, r.place(pos))
		if first := r.First(); r.place(first) != places[first] || r.At(first).Seq != first+1 {
			t.Fatalf("after %d updates, the oldest has moved", pos+1)
		}
	}
	if len(r.pages) > holds/pagePlaces+1 {
		t.Errorf("%d pages for %d updates", len(r.pages), holds)
	}
}

func TestRingFindsUpdates(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	r := newRing(1, 100*cost(1))
	var seqs [4]uint64 // origin 3 has no updates
	for range 2000 {
		origin := random.Uint64N(3)
		seqs[origin] += 1 + random.Uint64N(2) // a transfer skips some
		r.add(wire.Update{Origin: origin, Seq: seqs[origin], Data: bytesOf(1)})

		origin = random.Uint64N(4)
		seq := seqs[origin] + 1 - random.Uint64N(min(seqs[origin]+1, 80))
		want := r.First()
		for want < r.Next() && (r.At(want).Origin != origin || r.At(want).Seq < seq) {
			want++
		}
		if got := r.Find(origin, seq); got != want {
			t.Fatalf("update %d of origin %d is found at %d, want %d", seq, origin, got, want)
		}
	}
}

func TestRingShrinksGradually(t *testing.T) {
	const limit = 1 << 20
	r := newRing(1, limit)
	for seq := uint64(1); seq <= 2000; seq++ {
		r.add(wire.Update{Origin: 1, Seq: seq, Data: bytesOf(1000)})
	}
	all := func(uint64) uint64 { return math.MaxUint64 }
	r.DropAcknowledged(all)
	if r.bytes < limit*9/10 {
		t.Errorf("%d bytes after one tick", r.bytes)
	}
	for range 100 {
		r.DropAcknowledged(all)
	}
	if r.bytes > limit/spareShare {
		t.Errorf("%d bytes after 100 more", r.bytes)
	}
}
