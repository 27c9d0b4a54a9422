package replica

import (
	"cmp"
	"context"
	"errors"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/writebehind"
)

// content is the bytes of a version, or what is known of them.
type content struct {
	key    attune.Key
	stored attune.Version
	size   int
	value  []byte
}

// maxAwaited bounds Replica.awaited. The values of further keys are fetched when they are read.
const maxAwaited = 1 << 20

// Await adds key to the keys that the next call of Awaited returns.
func (r *Replica) Await(key attune.Key) { r.awaited.add(key) }

// Awaited returns the keys whose values are to be fetched from a peer, as they did not arrive with
// the changes that name them, and forgets them.
func (r *Replica) Awaited() []attune.Key {
	keys := r.awaited.takeAll()
	for _, key := range keys {
		if r.PrefixFloor(key.Text) != 0 { // the value of a flushed item is not fetched
			r.rules.unlisted.add(key)
		}
	}
	return keys
}

// Lacking returns the keys whose bytes the index names and the backend lacks. Nothing counts as
// read. Errors: the backend's, the cause of ctx.
func (r *Replica) Lacking(ctx context.Context, keys []attune.Key) (lacking []attune.Key, err error) {
	var named []content
	for _, key := range keys {
		s := r.segment(key.Hash)
		s.mu.Lock()
		if e := r.lookup(s, key.Hash); e != nil && !e.bare() && r.queue.Version(key.Hash) == 0 && !r.renewer.forgotten(e) {
			named = append(named, content{key: key, stored: s.storedOf(e), size: e.size()})
		}
		s.mu.Unlock()
	}
	missing, err := r.lacking(ctx, named)
	for _, rec := range missing {
		lacking = append(lacking, rec.key)
	}
	return lacking, err
}

// InBackend reports for each of keys whether the backend has the bytes of version stored[i], or need not have them,
// as the index names other bytes or none. Queued bytes do not count. failed is the backend's error if it gave no
// answer for some keys; in is false for those keys.
func (r *Replica) InBackend(ctx context.Context, keys []attune.Key, stored []attune.Version) (in []bool, failed error) {
	in = make([]bool, len(keys))
	var recs []content
	var of []int
	for i, key := range keys {
		s := r.segment(key.Hash)
		s.mu.Lock()
		switch e := r.lookup(s, key.Hash); {
		case e == nil || e.bare() || s.storedOf(e) != stored[i]:
			in[i] = true
		case r.queue.Version(key.Hash) == 0:
			recs, of = append(recs, content{key: key, stored: s.storedOf(e), size: e.size()}), append(of, i)
		}
		s.mu.Unlock()
	}
	for n, err := range r.probe(ctx, recs) {
		in[of[n]] = err == nil
		if !errors.Is(err, kvadapter.ErrNotFound) {
			failed = cmp.Or(failed, err)
		}
	}
	return in, failed
}

// probe asks an external backend for the bytes of recs. Each result is nil if it has them,
// [kvadapter.ErrNotFound] if not, or its error.
func (r *Replica) probe(ctx context.Context, recs []content) []error {
	keys, sizes := make([]attune.Key, len(recs)), make([]int, len(recs))
	for i := range recs {
		keys[i], sizes[i] = recs[i].key, recs[i].size
	}
	errs := make([]error, len(recs))
	for i, found := range r.queue.Fetch(ctx, keys, sizes) {
		errs[i] = found.Err
		if found.Err == nil && !r.matchesItem(&attune.Item{Stored: recs[i].stored, Size: recs[i].size}, &found.Record) {
			errs[i] = kvadapter.ErrNotFound
		}
	}
	return errs
}

// lacking returns those of recs whose bytes the backend does not have, up to the first error.
func (r *Replica) lacking(ctx context.Context, recs []content) (lacking []content, err error) {
	for i, err := range r.probe(ctx, recs) {
		if errors.Is(err, kvadapter.ErrNotFound) {
			lacking = append(lacking, recs[i])
		} else if err != nil {
			return lacking, err
		}
	}
	return lacking, nil
}

// Restore is read repair: it stores it.Value, a peer's bytes of version it.Stored, if the index still names them.
// It returns when the backend has them. A Value of [kvadapter.Large] or more is retained, and must not be modified.
// Errors: the backend's, the cause of ctx.
func (r *Replica) Restore(ctx context.Context, key attune.Key, it attune.Item) error {
	one := newOutcomes(1)
	kept, err := r.restore(&content{key, it.Stored, len(it.Value), it.Value}, one.next())
	if !kept || r.memory != nil {
		return err
	}
	return cmp.Or(one.wait(ctx, func(outcome error) { err = outcome }), err)
}

// RestoreLater is Restore that does not wait for a backend outside this process.
func (r *Replica) RestoreLater(key attune.Key, it attune.Item) {
	_, _ = r.restore(&content{key, it.Stored, len(it.Value), it.Value}, nil)
}

func (r *Replica) restore(rec *content, done func(error)) (kept bool, err error) {
	defer r.compact()
	s := r.segment(rec.key.Hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	return r.restoreLocked(s, rec, done)
}

// restoreLocked stores the bytes of rec if the index names them, which kept reports. For a backend outside this
// process it queues them, and done is called with the outcome. The caller holds the lock of s.
func (r *Replica) restoreLocked(s *segment, rec *content, done func(error)) (kept bool, err error) {
	key := rec.key
	if !r.names(s, key, rec.stored, rec.size) {
		return false, nil
	}
	e, i := s.find(key.Hash)
	if e.keyLen() == 0 { // until now it was known by its hash only
		s.beforeChange(i)
		r.count(s, e, -1)
		e.meta |= uint64(len(key.Text)&0xff) << keyShift
		r.count(s, e, 1)
	}
	if r.memory != nil {
		return true, r.store(s, e, key, rec.value)
	}
	record := kvadapter.Record{Stamp: kvadapter.Stamp{Gen: r.gen, Version: rec.stored}, Value: rec.value}
	// Queue them under the entry's current version, or the bytes of a superseded version in between
	// would count as newer.
	r.queue.Put(writebehind.Entry{Key: key, Version: e.version, Record: record, Spare: true}, done)
	return true, nil
}
