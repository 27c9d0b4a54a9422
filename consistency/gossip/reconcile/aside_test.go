package reconcile

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

func TestAsideKeepsRecordsInFewBytes(t *testing.T) {
	backend, err := kvadapter.Open("embedded")
	if err != nil {
		t.Fatal(err)
	}
	defer backend.Close()
	r := replica.Open(replica.Options{Backend: backend, Seed: 1, Gen: 1, Tombstones: true})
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
		a.add(&c)
		if got := slices.Collect(a.changes(r, 0, replica.Segments)); !reflect.DeepEqual(got, []attune.Change{c}) || a.bytes > 35 {
			t.Errorf("%+v comes back as %+v, and takes %d bytes", c, got, a.bytes)
		}
	}
}
