package reconcile

import (
	"iter"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/internal/spill"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

// aside holds the records of a causal pull until they take effect together. There may be one for each key of the
// replica, so they stay encoded: without its value a record then takes about 35 bytes. A key may have a record from
// each round.
type aside struct {
	segments [replica.Segments]records // by the segment of the index that has the key
	bytes    int                       // of all records
	spilled  int                       // the part of bytes that is in the temporary file
	// spilledAt is what bytes was at the last attempt to spill.
	spilledAt int
}

// records are encoded records. One with a large value has a piece to itself, because the backend keeps the memory of
// such a value.
type records struct {
	spill.Buffer
	large [][]byte
}

// spillEvery is how many bytes of records are moved to the temporary file together.
const spillEvery = 256 << 10

// add keeps a copy of the record of c.
func (a *aside) add(c *attune.Change) {
	segment := &a.segments[c.Key.Hash[0]>>56]
	held := replica.Held{Key: c.Key, Item: c.Item, Mark: state.MarkOf(c)}
	if len(c.Item.Value) >= kvadapter.Large {
		record := wire.AppendEntry(nil, &held, false)
		segment.large = append(segment.large, record)
		a.bytes += len(record)
		return
	}
	before := len(segment.Tail)
	segment.Tail = wire.AppendEntry(segment.Tail, &held, false)
	a.bytes += len(segment.Tail) - before
}

// fit moves the records without large values to file, if all records together exceed limit bytes.
func (a *aside) fit(limit int, file *spill.File) {
	if a.bytes < max(limit, a.spilledAt)+spillEvery {
		return
	}
	a.spilledAt = a.bytes
	for i := range a.segments {
		segment := &a.segments[i]
		if n := len(segment.Tail); segment.Spill(file) {
			segment.Tail = nil // records arrive segment by segment
			a.spilled += n
		}
	}
}

func (a *aside) free() {
	for i := range a.segments {
		a.segments[i].Free()
	}
}

// pieces yields the encoded records of a segment. Their order does not matter, as versions decide.
func (r *records) pieces(yield func([]byte) bool) {
	for _, piece := range r.large {
		if !yield(piece) {
			return
		}
	}
	for piece, err := range r.Read() {
		if !yield(spill.Must(piece, err)) {
			return
		}
	}
}

// changes yields the records of the segments from first to end, without end. r hashes their keys.
func (a *aside) changes(r *replica.Replica, first, end int) iter.Seq[attune.Change] {
	return func(yield func(attune.Change) bool) {
		for _, segment := range a.segments[first:end] {
			for piece := range segment.pieces {
				for rd := wire.NewReader(piece); len(rd.Rest) > 0; {
					c, _ := rd.Entry() // add has encoded it
					if c.Key.Text != nil {
						c.Key.Hash = r.Hash(c.Key.Text)
					}
					if !yield(c) {
						return
					}
				}
			}
		}
	}
}
