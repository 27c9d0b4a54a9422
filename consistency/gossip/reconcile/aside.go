package reconcile

import (
	"iter"
	"maps"
	"slices"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/internal/resource/spill"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

// aside holds the records of a causal pull until they take effect together. There may be one for each key of the
// replica, so they stay encoded: without its value a record then takes about 35 bytes. A key may have a record from
// each round.
type aside struct {
	parts    map[int]*records // by the part of the index that has the key
	resident []*records       // the parts that have a Tail, oldest first
	count    int              // of all records
	bytes    int              // of all records
	spilled  int              // the part of bytes that is in the temporary file
	// spilledAt is what bytes was at the last attempt to spill.
	spilledAt int
}

// records are encoded records. One with a large value has a piece to itself, because the backend keeps the memory of
// such a value.
type records struct {
	spill.Buffer
	large [][]byte
}

const (
	// spillEvery is how many bytes of records arrive between two moves to the temporary file.
	spillEvery = 256 << 10
	// maxSpill is the number of bytes after which such a move ends. Writes wait meanwhile.
	maxSpill = 4 << 20
)

// add keeps a copy of the record of c. parts is the number of parts of the index, and the same in all calls.
func (a *aside) add(c *attune.Change, parts int) {
	part := a.part(partWith(state.SketchKey(c.Key.Hash), parts))
	a.count++
	held := replica.Held{Key: c.Key, Item: c.Item, Mark: state.MarkOf(c)}
	if len(c.Item.Value) >= kvadapter.Large {
		record := wire.AppendEntry(nil, &held, false)
		part.large = append(part.large, record)
		a.bytes += len(record)
		return
	}
	before := len(part.Tail)
	if before == 0 {
		a.resident = append(a.resident, part)
	}
	part.Tail = wire.AppendEntry(part.Tail, &held, false)
	a.bytes += len(part.Tail) - before
}

// part returns the records of a part, to add to them.
func (a *aside) part(i int) *records {
	if a.parts == nil {
		a.parts = make(map[int]*records)
	}
	if a.parts[i] == nil {
		a.parts[i] = new(records)
	}
	return a.parts[i]
}

// fit moves some records without large values to file, if all records together exceed limit bytes.
func (a *aside) fit(limit int, file *spill.File) {
	if a.bytes < max(limit, a.spilledAt)+spillEvery {
		return
	}
	a.spilledAt = a.bytes
	for end := a.spilled + maxSpill; len(a.resident) > 0 && a.spilled < end; a.resident = a.resident[1:] {
		part := a.resident[0]
		n := len(part.Tail)
		if !part.Spill(file) {
			return
		}
		part.Tail = nil // records arrive part by part
		a.spilled += n
	}
}

func (a *aside) free() {
	for _, part := range a.parts {
		part.Free()
	}
}

// pieces yields the encoded records of a part. Their order does not matter, as versions decide.
func (r *records) pieces(yield func([]byte) bool) {
	if r == nil {
		return
	}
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

// all yields all records.
func (a *aside) all(r *replica.Replica) iter.Seq[attune.Change] {
	return a.changes(r, slices.Sorted(maps.Keys(a.parts))...)
}

// changes yields the records of some parts. r hashes their keys.
func (a *aside) changes(r *replica.Replica, parts ...int) iter.Seq[attune.Change] {
	return func(yield func(attune.Change) bool) {
		for _, i := range parts {
			for piece := range a.parts[i].pieces {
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
