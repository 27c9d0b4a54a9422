package index

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"unsafe"

	"github.com/attunekv/attune"
)

func TestSizeOfAnEntry(t *testing.T) {
	if n := unsafe.Sizeof(Entry{}); n != 48 {
		t.Fatalf("an entry takes %d bytes", n)
	}
}

func TestEntryKeepsEveryField(t *testing.T) {
	const now = 1700000000123
	for _, it := range []attune.Item{
		{Version: 9, Stored: 8, CAS: 7, Size: 1 << 27, Flags: ^uint32(0), Expires: now + 999},
		{Version: ^attune.Version(0) - 1, Stored: 1, CAS: ^uint64(0), Stale: true},
		{Version: 1, Stored: 1, CAS: 1, Leased: true, Expires: Epoch + MaxTime},
	} {
		s := Segment{table: newTable(0)}
		e := s.insert(attune.KeyHash{1, 2})
		s.set(e, &it, 250)
		e.Use(Time(now))
		e.meta |= metaFetched
		it.Fetched, it.Accessed = true, now/1000
		if got := s.Item(e); fmt.Sprint(got) != fmt.Sprint(it) {
			t.Errorf("got  %+v\nwant %+v", got, it)
		}
		if e.KeyLen() != 250 {
			t.Errorf("key length %d", e.KeyLen())
		}
		s.set(e, &attune.Item{Version: 10}, 3)
		if e.UsedAt() != Time(now) || e.meta&metaFetched == 0 || e.KeyLen() != 3 || e.Expires() != 0 {
			t.Errorf("after set: %+v", e)
		}
	}
	// Times out of range are expired, or practically never expire.
	s := Segment{table: newTable(0)}
	e := s.insert(attune.KeyHash{1, 2})
	s.set(e, &attune.Item{Expires: 1}, 0)
	if !e.Expired(Time(now)) {
		t.Error("an exptime before 2020 is not expired")
	}
	s.set(e, &attune.Item{Expires: 1 << 62}, 0)
	if e.Expired(Time(now)) {
		t.Error("a distant exptime is expired")
	}
}

// The newest rule for a prefix of a key counts, until it is dropped or flushed.
func TestRulesAlone(t *testing.T) {
	var rs Rules
	rs.init(1)
	add := func(prefix string, v attune.Version) attune.KeyHash {
		h := hashOf(append(le.AppendUint64(nil, rs.secret), prefix...), 1)
		rs.add(&Entry{hash: h, version: v}, uint32(len(prefix)))
		return h
	}
	floors := func(want string) {
		t.Helper()
		if got := fmt.Sprint(rs.floorOf([]byte("a")), rs.floorOf([]byte("abc")), rs.floorOf([]byte("b"))); got != want {
			t.Errorf("the floors of a, abc and b are %s, want %s", got, want)
		}
	}
	add("a", 10)
	ab := add("ab", 20)
	floors("10 20 0")
	if !rs.Hides(nil, &Entry{version: 20}, []byte("abc")) || rs.Hides(nil, &Entry{version: 21}, []byte("abc")) || rs.Hides(nil, &Entry{version: 20}, nil) {
		t.Error("a rule hides exactly the items up to its version, by their text")
	}
	rs.Drop(ab)
	floors("10 10 0")
	rs.flush(10)
	floors("0 0 0")
}

func TestCursorVisitsEachRemainingEntryOnce(t *testing.T) {
	var x Index
	x.Init(Options{Seed: 1, Gen: 1})
	s, random := &x.segs[0], rand.New(rand.NewPCG(1, 1))
	for range 10_000 {
		s.insert(attune.KeyHash{0, random.Uint64()}).version = 1
	}
	visits := make(map[attune.KeyHash]int)
	for c := x.Cursor(0, 1); !c.Done(); {
		if n := c.Marks(WalkChunk, func(h attune.KeyHash, _ Mark) { visits[h]++ }); n > WalkChunk {
			t.Fatalf("%d entries in one step", n)
		}
		for range 50 {
			s.remove(random.Uint32N(s.n))
		}
	}
	for i := range s.n {
		if n := visits[s.At(i).hash]; n != 1 {
			t.Fatalf("an entry was visited %d times", n)
		}
	}
	if len(s.views) != 0 {
		t.Error("the view is still open")
	}
}
