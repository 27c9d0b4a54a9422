package replica

import (
	"bytes"
	"testing"

	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/test/fakestore"
)

// An index keeps its totals through an install and a removal.
func TestIndexKeepsItsTotals(t *testing.T) {
	r := gossiping(fakestore.NewMemory())
	x := &r.Index
	item := index.FlatEntry{Hash: x.Hash([]byte("item")), Version: 9, Stored: 9, Size: 6, Meta: 4<<keyShift | 77<<timeShift}
	tombstone := index.FlatEntry{Hash: x.Hash([]byte("deleted")), Version: 8, Meta: metaBare}
	in := mustPrepare(t, r, bytes.NewReader(indexOf(5, item, tombstone)))
	r.Transfer.Swap(in)
	s := x.Segment(item.Hash)
	if x.Len() != 1 || x.Tombstones() != 1 || x.Expiring() != 1 || s.Bytes != 10 || x.Floor() != 5 {
		t.Errorf("%d items of %d bytes, %d bare, %d expiring, floor %d", x.Len(), s.Bytes, x.Tombstones(), x.Expiring(), x.Floor())
	}
	if x.Lookup(x.Segment(tombstone.Hash), tombstone.Hash) != nil || x.MarkOf(tombstone.Hash) != 8 {
		t.Error("a tombstone is an item, or has no mark")
	}
	e, i := s.Find(item.Hash)
	if have, want := s.Flatten(e).Replicated(), item.Replicated(); have != want {
		t.Errorf("the item is %+v, want %+v", have, want)
	}
	x.Remove(s, i)
	if x.Len() != 0 || x.Expiring() != 0 || s.Bytes != 0 || x.Lookup(s, item.Hash) != nil {
		t.Errorf("after the removal: %d items of %d bytes, %d expiring", x.Len(), s.Bytes, x.Expiring())
	}
}
