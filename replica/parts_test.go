package replica

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/tests/fakestore"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
)

// An index keeps its totals through an install and a removal.
func TestIndexKeepsItsTotals(t *testing.T) {
	r := gossiping(fakestore.NewMemory())
	x := &r.Index
	item := index.FlatEntry{Hash: x.Hash([]byte("item")), Version: 9, Stored: 9, Size: 6, Meta: 4<<keyShift | 77<<timeShift}
	tombstone := index.FlatEntry{Hash: x.Hash([]byte("deleted")), Version: 8, Meta: metaBare}
	in := mustPrepare(t, r, bytes.NewReader(indexOf(5, item, tombstone)))
	digest := in.own.Digest()
	r.Swap(in)
	s := x.Segment(item.Hash)
	if x.Len() != 1 || x.Tombstones() != 1 || x.Expiring() != 1 || s.Bytes != 10 || x.Floor() != 5 || x.Digest() != digest {
		t.Errorf("%d items of %d bytes, %d bare, %d expiring, floor %d", x.Len(), s.Bytes, x.Tombstones(), x.Expiring(), x.Floor())
	}
	if x.Lookup(x.Segment(tombstone.Hash), tombstone.Hash) != nil || x.MarkOf(tombstone.Hash) != 8 {
		t.Error("a tombstone is an item, or has no mark")
	}
	_, i := s.Find(item.Hash)
	x.Remove(s, i)
	if x.Len() != 0 || x.Expiring() != 0 || s.Bytes != 0 || x.Lookup(s, item.Hash) != nil {
		t.Errorf("after the removal: %d items of %d bytes, %d expiring", x.Len(), s.Bytes, x.Expiring())
	}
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
