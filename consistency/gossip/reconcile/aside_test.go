package reconcile

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

func emptyReplica(t *testing.T) *replica.Replica {
	backend, err := kvadapter.Open("embedded")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { backend.Close() })
	return replica.Open(replica.Options{Backend: backend, Seed: 1, Gen: 1, Tombstones: true})
}

func TestAsideKeepsRecordsInFewBytes(t *testing.T) {
	r := emptyReplica(t)
	const v = attune.Version(1) << 59
	item := attune.Item{Version: v, Stored: v, CAS: uint64(v), Size: 3, Flags: 7}
	withValue := item
	withValue.Value = []byte("abc")
	for i, c := range []attune.Change{
		{Item: withValue, Prior: attune.AnyVersion},
		{Item: item, Prior: attune.AnyVersion},
		{Item: attune.Item{Version: v, Deleted: true}, Prior: attune.AnyVersion},
		{Item: attune.Item{Version: v, Deleted: true}, Prior: v},
	} {
		text := fmt.Append(nil, "key", i)
		c.Key.Hash = r.Hash(text)
		if c.Item.Value != nil {
			c.Key.Text = text
		}
		var a aside
		a.add(&c, 1)
		if got := slices.Collect(a.all(r)); !reflect.DeepEqual(got, []attune.Change{c}) || a.bytes > 35 {
			t.Errorf("%+v comes back as %+v, and takes %d bytes", c, got, a.bytes)
		}
	}
}

func TestAsideKeepsLargeValuesApart(t *testing.T) {
	r := emptyReplica(t)
	key := attune.Key{Text: []byte("key"), Hash: r.Hash([]byte("key"))}
	var a aside
	var added []attune.Change
	for i, size := range []int{1, kvadapter.Large, kvadapter.Large, 2, 3} {
		v := attune.Version(1<<59 + i)
		item := attune.Item{Version: v, Stored: v, CAS: uint64(v), Size: size, Value: make([]byte, size)}
		added = append(added, attune.Change{Key: key, Item: item, Prior: attune.AnyVersion})
		a.add(&added[i], 1)
	}
	byVersion := func(a, b attune.Change) int { return cmp.Compare(a.Item.Version, b.Item.Version) }
	if got := slices.SortedFunc(a.all(r), byVersion); !reflect.DeepEqual(got, added) {
		t.Error("the records come back changed")
	}
	for _, chunk := range a.parts[0].large {
		if len(chunk) > kvadapter.Large+35 {
			t.Errorf("a large value shares a chunk of %d bytes", len(chunk))
		}
	}
}
