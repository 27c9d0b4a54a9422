package replica

import (
	"context"
	"time"
	"unsafe"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
)

// ItemOverhead is the approximate memory of an item besides its key and value, in bytes.
const ItemOverhead = index.Overhead + recordOverhead

// Surveyed describes a live item.
type Surveyed struct {
	Hash    attune.KeyHash
	Size    int           // of the value, in bytes
	Memory  int64         // bytes of key and value, wherever they are, plus ItemOverhead
	TTL     time.Duration // as set by its last write or touch; 0 if it has no expiry
	Fetched bool          // a client has read its value from this replica
}

// Survey calls wants for each live item, and then take with the key of those that it wants. The key is valid during
// the call, and neither function may use r. A backend on disk lists all keys; otherwise Survey reads only the index
// and the wanted keys. Errors: those of [Replica.Scan].
func (r *Replica) Survey(ctx context.Context, wants func(Surveyed) bool, take func(key []byte, it Surveyed)) error {
	now := r.Index.Now()
	visit := func(e *index.Entry, key []byte) {
		if e == nil || e.Bare() || r.Index.IsDead(e, now) {
			return
		}
		it := Surveyed{Hash: e.Hash(), Size: e.Size(), Memory: e.Bytes() + ItemOverhead, Fetched: e.Fetched()}
		if e.Expires() != 0 {
			written := index.TimeOf(e.Version())
			it.TTL = time.Duration(max(int64(e.Expires()-written), 1)) * time.Millisecond
		}
		if !wants(it) {
			return
		}
		if key == nil {
			key = r.keyOf(e)
		}
		take(key, it)
	}
	if r.records != nil {
		for p := new(index.Pass); !p.Done() && ctx.Err() == nil; {
			r.Index.Walk(p, index.WalkChunk, func(_ *index.Segment, e *index.Entry, _ uint32) { visit(e, nil) })
		}
		return context.Cause(ctx)
	}
	return r.Scan(ctx, func(key []byte, _ attune.Item) bool {
		h := r.Hash(key)
		s := r.Index.Segment(h)
		s.Lock()
		defer s.Unlock()
		e, _ := s.Find(h)
		visit(e, key)
		return true
	})
}

// Occupancy relates the items of a replica to the limit that makes it evict. All sizes are in bytes.
type Occupancy struct {
	Items    int64 // the sum of [Surveyed.Memory], dead items included
	Used     int64 // what counts against the limit
	Fixed    int64 // the part of Used that does not grow with the items
	Capacity int64 // of the backend, if that is the tighter limit; else 0
	Disk     bool  // Capacity is that of a disk, not of cache servers
	Values   bool  // the limit counts the values
	Evicted  int64 // items evicted since Open
}

// Occupancy returns the current occupancy.
func (r *Replica) Occupancy() Occupancy {
	st := r.Stats()
	o := Occupancy{Items: st.Bytes + st.Items*ItemOverhead, Used: st.UsedBytes, Values: r.memory != nil, Evicted: st.Evicted}
	if r.tighterCapacity() > 0 {
		o.Capacity = st.Capacity
		o.Used, o.Disk, o.Values = r.Index.BackendBytes(), r.disk != nil, true
		return o
	}
	const fixed = int64(unsafe.Sizeof(*r)) + index.Slack/2
	o.Fixed = min(max(o.Used-o.Items, 0), fixed)
	return o
}
