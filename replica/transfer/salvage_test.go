package transfer

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/fakestore"
)

// parts is a stream from which pieces are missing.
type parts struct {
	io.Reader
	rest [][]byte
}

func (p *parts) Next() bool {
	if len(p.rest) == 0 {
		return false
	}
	p.Reader, p.rest = bytes.NewReader(p.rest[0]), p.rest[1:]
	return true
}

// Wherever something is missing from a state, all items around it are there, and right.
func TestSimInstallSalvagedKeepsItemsAroundAGap(t *testing.T) {
	attunetest.Slow(t)
	const keys, sizes = 3000, 300
	a := open(fakestore.NewMemory())
	value := func(i int) string { return string(bytes.Repeat([]byte{byte(i)}, i%sizes)) }
	for i := range keys {
		c := put(keyOf(a, fmt.Sprint(i)), attune.Version(i+1)<<20, value(i))
		c.Item.Flags = uint32(i)
		mustApply(t, a, c)
	}
	entries, values := snapshot(t, a), export(t, a)
	all := append(bytes.Clone(entries), values...)
	rapid.Check(t, func(t *rapid.T) {
		p, from, lost := &parts{Reader: bytes.NewReader(nil)}, 0, 1.0
		for range rapid.IntRange(0, 3).Draw(t, "gaps") {
			at := rapid.IntRange(max(from, 9), len(all)).Draw(t, "at")
			n := rapid.IntRange(0, min(3000, len(all)-at)).Draw(t, "bytes")
			p.rest = append(p.rest, all[from:at])
			from = at + n
			// Of the index blocks, of the values records: each gap tears two.
			lost += 2 + float64(n)/13
			if at < len(entries) {
				lost += 2 * keys / index.Segments * 3
			}
		}
		p.rest = append(p.rest, all[from:])
		p.Next()
		b := open(fakestore.NewMemory())
		if err := b.InstallSalvaged(t.Context(), p); err != nil {
			t.Fatal(err)
		}
		there := 0
		for i := range keys {
			it, err := b.get(keyOf(b, fmt.Sprint(i)))
			if errors.Is(err, errMissing) {
				continue
			}
			if err != nil {
				t.Fatal(err)
			}
			if it.Version == 0 {
				continue
			}
			there++
			if string(it.Value) != value(i) || it.Flags != uint32(i) {
				t.Fatalf("%d is %q with flags %d", i, it.Value, it.Flags)
			}
		}
		if there < keys-int(lost) {
			t.Fatalf("%d of %d items are there, and %d in the index; at most %.0f are damaged", there, keys, b.index.Len(), lost)
		}
	})
}

// Whatever the times of the last accesses, which are most of what differs from one state to another,
// a damaged length of a block costs that block and nothing else.
func TestSimInstallSalvagedWithoutTheFirstLength(t *testing.T) {
	const keys = 2000
	a := open(fakestore.NewMemory())
	for i := range keys {
		c := put(keyOf(a, fmt.Sprint(i)), attune.Version(i+1)<<20, strings.Repeat("v", i%7))
		c.Item.Flags = uint32(i)
		mustApply(t, a, c)
	}
	for used := range uint64(256) {
		for i := range index.Segments {
			for at := range a.index.SegmentAt(i).Len() {
				a.index.SegmentAt(i).At(at).Use(used << 2)
			}
		}
		index := snapshot(t, a)
		p := &parts{Reader: bytes.NewReader(index[:9]), rest: [][]byte{index[10:]}}
		b := open(fakestore.NewMemory())
		if err := b.InstallSalvaged(t.Context(), p); err != nil {
			t.Fatal(err)
		}
		if lost := keys - b.index.Len(); lost > blockLen {
			t.Errorf("used at %d: %d of %d items are lost", used<<2, lost, keys)
		}
	}
}
