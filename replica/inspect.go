package replica

import (
	"context"
	"errors"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// State is a key's state in the index.
type State string

// States of a key.
const (
	Absent  State = "absent"  // no entry
	Present State = "present" // an item, which may be expired
	Freed   State = "freed"   // an expired item whose bytes were freed
	Deleted State = "deleted" // a tombstone, kept until all replicas have it
	Evicted State = "evicted" // tombstone of an eviction
	Flushed State = "flushed" // an entry of a flushed item
)

// Where says where the bytes of an item are.
type Where string

// Places of bytes.
const (
	Nowhere  Where = ""         // the key has no bytes to look for
	InMemory Where = "memory"   // in this process
	Queued   Where = "staged"   // in the write-behind queue
	InHot    Where = "hot"      // in the hot cache
	InStore  Where = "store"    // in the external backend, which was queried
	Missing  Where = "missing"  // the backend has none, or another version
	Unknown  Where = "no reply" // the backend failed
)

// KeyInfo describes a key on a replica, for operators.
type KeyInfo struct {
	Item  attune.Item // as indexed, without Value; unless State is Present or Freed, at most Version is set
	State State
	Bytes Where
	Err   error // why Bytes is Unknown
	Past  Past  // set by Inspect, unless State is Present
}

// Inspect describes a key, and does not count as a read. An external backend is queried for the bytes,
// until ctx ends. If the key is overwritten faster than they can be read, Bytes is Unknown and Err is [ErrBusy].
func (r *Replica) Inspect(ctx context.Context, key attune.Key) KeyInfo {
	l := r.InspectIndex(key)
	for reads := 0; l.State == Present && l.Bytes == Nowhere; reads++ {
		if reads == maxReads {
			l.Bytes, l.Err = Unknown, ErrBusy
			break
		}
		l.Bytes, l.Err = r.inspectBackend(ctx, key, &l.Item)
		if l.Bytes != Missing {
			break
		}
		// A write or a delete may have replaced the bytes since the lookup. They are missing only if the index still names them.
		again := r.InspectIndex(key)
		if again.State != Present || again.Item.Stored != l.Item.Stored {
			l = again
		}
	}
	if l.State != Present {
		l.Past = r.pastOf(key)
	}
	return l
}

// inspectBackend returns where the backend has the bytes of an item. The error is that of the backend, with Unknown.
func (r *Replica) inspectBackend(ctx context.Context, key attune.Key, it *attune.Item) (Where, error) {
	rec, err := r.backend.Get(ctx, key, nil)
	switch {
	case err != nil && !errors.Is(err, kvadapter.ErrNotFound):
		return Unknown, err
	case err != nil || !r.Index.MatchesItem(it, &rec):
		return Missing, nil
	case r.memory != nil:
		return InMemory, nil
	}
	return InStore, nil
}

// InspectIndex is Inspect without querying the backend.
func (r *Replica) InspectIndex(key attune.Key) KeyInfo {
	s := r.Index.Segment(key.Hash)
	s.Lock()
	defer s.Unlock()
	e, _ := s.Find(key.Hash)
	switch {
	case e == nil:
		return KeyInfo{State: Absent}
	case e.Version() <= r.Index.Floor() || r.Index.Rules.Hides(s, e, key.Text):
		return KeyInfo{State: Flushed, Item: attune.Item{Version: e.Version()}}
	case e.IsTombstone():
		l := KeyInfo{State: Deleted, Item: attune.Item{Version: e.Version()}}
		if e.Mark(0).Evicted() {
			l.State = Evicted
		}
		return l
	case e.Bare():
		return KeyInfo{State: Freed, Item: s.Full(e)}
	}
	l := KeyInfo{State: Present, Item: s.Full(e)}
	switch {
	case r.queue.Value(key.Hash, l.Item.Stored) != nil:
		l.Bytes = Queued
	case r.Values.Hot().Load(&r.Index, &l.Item, key.Hash):
		l.Bytes = InHot
	}
	l.Item.Value = nil
	return l
}
