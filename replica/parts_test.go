package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/writebehind"
)

// An index keeps its totals through an install and a removal.
func TestIndexKeepsItsTotals(t *testing.T) {
	r := openEmbedded(t)
	x := &r.index
	x.tombs = true
	item := flatEntry{hash: x.Hash([]byte("item")), version: 9, stored: 9, size: 6, meta: 4<<keyShift | 77<<timeShift}
	tombstone := flatEntry{hash: x.Hash([]byte("deleted")), version: 8, meta: metaBare}
	in := mustPrepare(t, r, bytes.NewReader(indexOf(5, item, tombstone)))
	digest := in.own.Digest()
	r.Swap(in)
	s := x.segment(item.hash)
	if x.Len() != 1 || x.bare.Load() != 1 || x.Expiring() != 1 || s.bytes != 10 || x.Floor() != 5 || x.Digest() != digest {
		t.Errorf("%d items of %d bytes, %d bare, %d expiring, floor %d", x.Len(), s.bytes, x.bare.Load(), x.Expiring(), x.Floor())
	}
	if x.lookup(x.segment(tombstone.hash), tombstone.hash) != nil || x.MarkOf(tombstone.hash) != 8 {
		t.Error("a tombstone is an item, or has no mark")
	}
	_, i := s.find(item.hash)
	x.remove(s, i)
	if x.Len() != 0 || x.Expiring() != 0 || s.bytes != 0 || x.lookup(s, item.hash) != nil {
		t.Errorf("after the removal: %d items of %d bytes, %d expiring", x.Len(), s.bytes, x.Expiring())
	}
}

// The newest rule for a prefix of a key counts, until it is dropped or flushed.
func TestRulesAlone(t *testing.T) {
	var rs rules
	rs.init(1)
	add := func(prefix string, v attune.Version) attune.KeyHash {
		h := hashOf(append(le.AppendUint64(nil, rs.secret), prefix...), 1)
		rs.add(&entry{hash: h, version: v}, uint32(len(prefix)))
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
	if !rs.hides(nil, &entry{version: 20}, []byte("abc")) || rs.hides(nil, &entry{version: 21}, []byte("abc")) || rs.hides(nil, &entry{version: 20}, nil) {
		t.Error("a rule hides exactly the items up to its version, by their text")
	}
	rs.drop(ab)
	floors("10 10 0")
	rs.flush(10)
	floors("0 0 0")
}

func TestRecordsAreReadAsWritten(t *testing.T) {
	sizes := []int{0, 5, kvadapter.Large, 2*kvadapter.Large + 1}
	var stream bytes.Buffer
	w := newRecordWriter(&stream)
	for i, size := range sizes {
		if err := w.write(fmt.Append(nil, i), attune.Version(i+1), bytes.Repeat([]byte{byte(i)}, size)); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.end(); err != nil {
		t.Fatal(err)
	}
	for _, skip := range []bool{false, true} {
		r := newRecordReader(bytes.NewReader(stream.Bytes()))
		if err := r.begin(); err != nil {
			t.Fatal(err)
		}
		for i, want := range sizes {
			text, stored, size, err := r.head()
			if err != nil || string(text) != fmt.Sprint(i) || stored != attune.Version(i+1) || size != want {
				t.Fatalf("record %d: %q of version %d with %d bytes, %v", i, text, stored, size, err)
			}
			if value := make([]byte, size); skip {
				err = r.skip(size)
			} else {
				err = r.value(value)
				if bytes.Count(value, []byte{byte(i)}) != size {
					t.Errorf("record %d has another value", i)
				}
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if text, _, _, err := r.head(); text != nil || errors.Join(err, r.end()) != nil {
			t.Errorf("after the last record: %q, %v", text, err)
		}
	}
}

// A sweep of an Expirer deletes nothing while a Save is open.
func TestCleanerWaitsForASave(t *testing.T) {
	var (
		x  index
		cl clock
		c  cleaner
	)
	x.init(1, 0, false)
	x.floor.Store(1)
	cl.init(time.Time{})
	k, saving := newExpirer(nil), true
	q := writebehind.New(writebehind.Options{Backend: k, Sending: func(context.Context, []kvadapter.Write) {}, Sent: func(*kvadapter.Write, bool, error) {}})
	defer q.Close()
	c.init(k, &x, &cl, q, func() bool { return saving })
	key := attune.Key{Text: []byte("k"), Hash: x.Hash([]byte("k"))}
	if err := k.Put(t.Context(), key, kvadapter.Record{Stamp: kvadapter.Stamp{Version: 1}}); err != nil {
		t.Fatal(err)
	}
	if n, err := c.sweepExpirer(t.Context()); n != 0 || !errors.Is(err, ErrSaving) {
		t.Errorf("during a Save: %d deleted, %v", n, err)
	}
	if n, err := c.sweep(t.Context(), anyStamp, c.noSave); n != 0 || !errors.Is(err, ErrSaving) {
		t.Errorf("if it began during the sweep: %d deleted, %v", n, err)
	}
	saving = false
	if n, err := c.sweepExpirer(t.Context()); n != 1 || err != nil || len(k.recs) != 0 {
		t.Errorf("after the Save: %d deleted, %v", n, err)
	}
}
