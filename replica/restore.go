package replica

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/writebehind"
)

// content is the bytes of a version, or what is known of them.
type content struct {
	key    attune.Key
	stored attune.Version
	size   int
	value  []byte
}

// maxAwaited bounds Replica.awaited. The values of further keys are left to a backfill.
const maxAwaited = 1 << 20

// Await adds key to the keys that the next call of Awaited returns.
func (r *Replica) Await(key attune.Key) { r.awaited.Add(key) }

// Awaited returns the keys whose values are to be fetched from a peer, as they did not arrive with
// the changes that name them, and forgets them.
func (r *Replica) Awaited() []attune.Key {
	keys := r.awaited.TakeAll()
	for _, key := range keys {
		if r.Index.PrefixFloor(key.Text) != 0 { // the value of a flushed item is not fetched
			r.Index.Rules.Unlisted.Add(key)
		}
	}
	return keys
}

// Lacking returns the keys whose bytes the index names and the backend lacks. Nothing counts as
// read. Errors: the backend's, the cause of ctx.
func (r *Replica) Lacking(ctx context.Context, keys []attune.Key) (lacking []attune.Key, err error) {
	r.Index.NoteReceived(int64(len(keys)))
	missing, err := r.lacking(ctx, r.expected(keys))
	for _, rec := range missing {
		lacking = append(lacking, rec.key)
	}
	return lacking, err
}

// expected returns the records that the backend should have for keys. It leaves out those that are queued.
func (r *Replica) expected(keys []attune.Key) []content {
	recs := make([]content, 0, len(keys))
	for _, key := range keys {
		s := r.Index.Segment(key.Hash)
		s.Lock()
		if e, _ := s.Find(key.Hash); e != nil && r.needsRecord(e) && r.queue.Value(key.Hash, s.StoredOf(e)) == nil {
			recs = append(recs, content{key: key, stored: s.StoredOf(e), size: e.Size()})
		}
		s.Unlock()
	}
	return recs
}

// InBackend reports for each of keys whether the backend has the bytes of version stored[i], or need not have them,
// as the index names other bytes or none. Queued bytes do not count. failed is the backend's error if it gave no
// answer for some keys; in is false for those keys.
func (r *Replica) InBackend(ctx context.Context, keys []attune.Key, stored []attune.Version) (in []bool, failed error) {
	in = make([]bool, len(keys))
	var recs []content
	var of []int
	for i, key := range keys {
		s := r.Index.Segment(key.Hash)
		s.Lock()
		switch e := r.Index.Lookup(s, key.Hash); {
		case e == nil || e.Bare() || s.StoredOf(e) != stored[i]:
			in[i] = true
		case r.queue.Version(key.Hash) == 0:
			recs, of = append(recs, content{key: key, stored: s.StoredOf(e), size: e.Size()}), append(of, i)
		}
		s.Unlock()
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
	errs := make([]error, len(recs))
	if r.servers == nil || len(recs) == 0 {
		for i, found := range r.fetch(ctx, recs) {
			errs[i] = found.Err
		}
		return errs
	}
	wanted := make([]kvadapter.Expected, len(recs))
	for i, rec := range recs {
		wanted[i] = kvadapter.Expected{Key: rec.key, Stamp: r.Index.Stamp(rec.stored), Size: rec.size}
	}
	r.servers.Probe(ctx, wanted, errs)
	return errs
}

// fetch reads the bytes of recs from an external backend, and yields the index and the result of each. Other bytes
// count as [kvadapter.ErrNotFound].
func (r *Replica) fetch(ctx context.Context, recs []content) iter.Seq2[int, Got] {
	keys, sizes := make([]attune.Key, len(recs)), make([]int, len(recs))
	for i := range recs {
		keys[i], sizes[i] = recs[i].key, recs[i].size
	}
	return func(yield func(int, Got) bool) {
		for i, found := range r.queue.Fetch(ctx, keys, sizes) {
			if found.Err == nil && !r.Index.MatchesItem(&attune.Item{Stored: recs[i].stored, Size: recs[i].size}, &found.Record) {
				found.Err = kvadapter.ErrNotFound
			}
			if !yield(i, found) {
				return
			}
		}
	}
}

// lacking returns those of recs whose bytes the backend does not have. After an error, more may be lacking.
func (r *Replica) lacking(ctx context.Context, recs []content) (lacking []content, err error) {
	if r.servers != nil {
		return r.serversLack(ctx, recs)
	}
	if r.memory != nil {
		return slices.DeleteFunc(slices.Clone(recs), func(rec content) bool { return r.hasRecord(rec.key.Hash) }), nil
	}
	for i, err := range r.probe(ctx, recs) {
		switch {
		case err == nil:
			r.withEntry(&recs[i], func(_ *index.Segment, e *index.Entry, _ uint32) { r.noteOnDisk(e) })
		case errors.Is(err, kvadapter.ErrNotFound):
			lacking = append(lacking, recs[i])
		default:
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
	interrupted := one.wait(ctx, func(outcome error) { err = outcome })
	return cmp.Or(interrupted, err)
}

// RestoreLater is Restore that does not wait for a backend outside this process.
func (r *Replica) RestoreLater(key attune.Key, it attune.Item) {
	_, _ = r.restore(&content{key, it.Stored, len(it.Value), it.Value}, nil)
}

func (r *Replica) restore(rec *content, done func(error)) (kept bool, err error) {
	s := r.Index.Segment(rec.key.Hash)
	s.Lock()
	defer r.unlockAndCompact(s, s.Bytes)
	return r.restoreLocked(s, rec, done)
}

// restoreLocked stores the bytes of rec if the index names them, which kept reports. For a backend outside this
// process it queues them, and done is called with the outcome. The caller holds the lock of s.
func (r *Replica) restoreLocked(s *index.Segment, rec *content, done func(error)) (kept bool, err error) {
	key := rec.key
	if !r.Index.Names(s, key, rec.stored, rec.size) {
		return false, nil
	}
	e, i := s.Find(key.Hash)
	r.learnKey(s, e, i, key)
	if r.memory != nil {
		return true, r.store(s, e, key, rec.value)
	}
	r.auditor.restored.Store(true)
	record := kvadapter.Record{Stamp: r.Index.Stamp(rec.stored), Value: rec.value}
	// Queue them under the entry's current version, or the bytes of a superseded version in between
	// would count as newer.
	r.queue.Put(writebehind.Entry{Key: key, Version: e.Version(), Record: record, Spare: true}, done)
	return true, nil
}
