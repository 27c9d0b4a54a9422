package wire

import (
	"fmt"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/index"
)

// Every kind of entry is decoded as it was encoded, and a damaged one is rejected.
func TestEntries(t *testing.T) {
	const v = 5 << 22
	text := []byte("key")
	for name, h := range map[string]replica.Held{
		"item":    {Key: attune.Key{Text: text}, Item: attune.Item{Version: v, Stored: v, CAS: v, Value: []byte("value"), Size: 5}, Mark: v},
		"empty":   {Key: attune.Key{Text: text}, Item: attune.Item{Version: v, Stored: v, CAS: v, Value: []byte{}}, Mark: v},
		"touched": {Key: attune.Key{Text: text}, Item: attune.Item{Version: v, Stored: v - 1, CAS: 7, Flags: 1<<32 - 1, Expires: 9, Stale: true, Leased: true, Value: []byte("value"), Size: 5}, Mark: v},
		"bare":    {Key: attune.Key{Hash: attune.KeyHash{1, 2}}, Item: attune.Item{Version: v, Stored: v, CAS: v, Size: 1 << 30, Expires: 1}, Mark: v},
		"deleted": {Key: attune.Key{Hash: attune.KeyHash{1, 2}}, Item: attune.Item{Version: v, Deleted: true}, Mark: v},
		"evicted": {Key: attune.Key{Hash: attune.KeyHash{1, 2}}, Item: attune.Item{Version: v, Deleted: true}, Mark: index.MarkOf(v, true)},
	} {
		b := AppendEntry(nil, &h, false)
		r := NewReader(b)
		c, ok := r.Entry()
		if want := h.Change(); !ok || !r.End() || fmt.Sprintf("%+v", c) != fmt.Sprintf("%+v", want) {
			t.Errorf("%s: got %+v, want %+v", name, c, want)
		}
		for n := range b {
			r := NewReader(b[:n])
			if _, ok := r.Entry(); ok && r.End() {
				t.Errorf("%s: the first %d of %d bytes are a record, too", name, n, len(b))
			}
		}
		b[0] |= entryEvicted
		if !h.Item.Deleted {
			if _, ok := new(NewReader(b)).Entry(); ok {
				t.Errorf("%s: accepted as evicted, too", name)
			}
		}
	}
}
