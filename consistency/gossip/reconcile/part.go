package reconcile

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/sketch"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/replica/index"
)

const (
	// partEntries is how many entries a part has at most, on average.
	partEntries = 8 << 10
	// maxScan limits the index entries that one call of Step scans. Writes wait meanwhile.
	maxScan = 16 << 10
)

// part is one of 2^n partitions of the index: some segments, or the entries of one segment whose keys share their
// lowest bits.
type part struct {
	span
	sub int // the lowest bits
}

// span is a range of segments that are scanned together, and the number of parts in it.
type span struct{ first, end, parts int }

func partAt(i, parts int) part {
	if n := index.Segments / parts; n > 0 {
		return part{span{i * n, (i + 1) * n, 1}, 0}
	}
	split := parts / index.Segments
	return part{span{i / split, i/split + 1, split}, i % split}
}

// partWith returns the number of the part that has a key.
func partWith(key uint64, parts int) int {
	split := max(parts/index.Segments, 1)
	return int(key>>56)*parts/index.Segments + int(key&uint64(split-1))
}

// partsOf is the number of parts for an index of that size.
func partsOf(entries int64) int {
	parts := 1
	for entries/int64(parts) > partEntries && parts < maxParts {
		parts *= 2
	}
	return parts
}

// listing has the entries of a span, by part. Without it each part would cost a scan of its whole segment, and a pull
// the square of the number of items.
type listing struct {
	span
	// floor and horizon are those of the replica during the scan. They say what the absence of a key means.
	floor, horizon attune.Version
	cursor         *index.Cursor // nil if nothing is listed
	items          [][]sketch.Item
}

// list continues to list a span in l, and reports whether l is complete.
func (r *Reconciler) list(l *listing, of span) bool {
	rep := r.state.Replica
	current := l.cursor != nil && l.span == of && l.floor == rep.Index.Floor() && l.horizon == rep.Index.Collected()
	if !current {
		l.forget()
		l.span, l.floor, l.horizon = of, rep.Index.Floor(), rep.Index.Collected()
		l.cursor = rep.Index.Cursor(of.first, of.end)
		if len(l.items) != of.parts {
			l.items = make([][]sketch.Item, of.parts)
		}
	}
	r.scanned += l.cursor.Marks(maxScan, func(h attune.KeyHash, m index.Mark) {
		key := state.SketchKey(h)
		items := &l.items[key&uint64(of.parts-1)]
		*items = append(*items, sketch.Item{Key: key, Mark: uint64(m)})
	})
	return l.cursor.Done()
}

// forget empties l. It must be called before l is dropped.
func (l *listing) forget() {
	if l.cursor != nil {
		l.cursor.Close()
		l.cursor = nil
	}
	for i := range l.items {
		l.items[i] = l.items[i][:0]
	}
}
