package replica

import (
	"context"
	"time"
	"unsafe"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/room"
)

// ItemOverhead is the approximate memory of an item besides its key and value, in bytes.
const ItemOverhead = index.Overhead + room.RecordOverhead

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
	return r.Values.Walk(ctx, func(e *index.Entry, key []byte) {
		if e.Bare() || r.Index.IsDead(e, now) {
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
			key = r.Values.Key(e)
		}
		take(key, it)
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
	o := Occupancy{Items: st.Bytes + st.Items*ItemOverhead, Used: st.UsedBytes, Values: r.Room.CountsValues(), Evicted: st.Evicted}
	if r.Room.TighterCapacity() > 0 {
		kind, _ := r.Room.BackendKind()
		o.Capacity = st.Capacity
		o.Used, o.Disk, o.Values = r.Index.BackendBytes(), kind == room.Disk, true
		return o
	}
	const fixed = int64(unsafe.Sizeof(*r)) + index.Slack/2
	o.Fixed = min(max(o.Used-o.Items, 0), fixed)
	return o
}

// Scan calls fn for all items, without their Value, in no order and without a snapshot, until fn
// returns false. Expired items that were not removed yet are among them. The key is valid during
// the call of fn. Errors: [values.ErrNoScan], the backend's.
func (r *Replica) Scan(ctx context.Context, fn func(key []byte, it attune.Item) bool) error {
	return r.Values.Scan(ctx, func(text []byte, it attune.Item) bool {
		if r.Index.HasPrefixes() && r.Peek(attune.Key{Text: text, Hash: r.Hash(text)}, false).Version == 0 {
			return true
		}
		return fn(text, it)
	})
}
