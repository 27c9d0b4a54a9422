package reconcile

import (
	"iter"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/replica"
)

// aside holds the records of a causal pull until they take effect together. There may be one for each key of the
// replica, so they stay encoded: without its value a record then takes about 35 bytes. A key may have a record from
// each round.
type aside struct {
	segments [replica.Segments][]byte // by the segment of the index that has the key
	bytes    int
}

// add keeps a copy of the record of c.
func (a *aside) add(c *attune.Change) {
	segment := &a.segments[c.Key.Hash[0]>>56]
	before := len(*segment)
	*segment = wire.AppendEntry(*segment, &replica.Held{Key: c.Key, Item: c.Item, Mark: state.MarkOf(c)}, false)
	a.bytes += len(*segment) - before
}

// changes yields the records of the segments from first to end, without end. r hashes their keys.
func (a *aside) changes(r *replica.Replica, first, end int) iter.Seq[attune.Change] {
	return func(yield func(attune.Change) bool) {
		for _, segment := range a.segments[first:end] {
			for rd := wire.NewReader(segment); len(rd.Rest) > 0; {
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
