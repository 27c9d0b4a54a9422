package reconcile

import (
	"iter"
	"slices"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

// aside holds the records of a causal pull until they take effect together. There may be one for each key of the
// replica, so they stay encoded: without its value a record then takes about 35 bytes. A key may have a record from
// each round.
type aside struct {
	segments [replica.Segments]records // by the segment of the index that has the key
	bytes    int
}

// records are encoded records, oldest first. One with a large value has a chunk to itself, because the backend keeps
// the memory of such a value.
type records struct {
	chunks [][]byte
	last   []byte // the chunk that grows
}

// add keeps a copy of the record of c.
func (a *aside) add(c *attune.Change) {
	segment := &a.segments[c.Key.Hash[0]>>56]
	held := replica.Held{Key: c.Key, Item: c.Item, Mark: state.MarkOf(c)}
	if len(c.Item.Value) >= kvadapter.Large {
		record := wire.AppendEntry(nil, &held, false)
		segment.chunks = append(segment.chunks, segment.last, record)
		segment.last = nil
		a.bytes += len(record)
		return
	}
	before := len(segment.last)
	segment.last = wire.AppendEntry(segment.last, &held, false)
	a.bytes += len(segment.last) - before
}

// changes yields the records of the segments from first to end, without end. r hashes their keys.
func (a *aside) changes(r *replica.Replica, first, end int) iter.Seq[attune.Change] {
	return func(yield func(attune.Change) bool) {
		for _, segment := range a.segments[first:end] {
			for _, chunk := range append(slices.Clip(segment.chunks), segment.last) {
				for rd := wire.NewReader(chunk); len(rd.Rest) > 0; {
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
