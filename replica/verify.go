package replica

import (
	"cmp"
	"context"
	"errors"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/writebehind"
)

// verify probes cache servers for the records of recs, and notes the results in the index. A missing record is
// written again if the hot cache or a former server of its key has the value. verify returns the other missing ones,
// and the first error, if some records could not be probed or written.
func (r *Replica) verify(ctx context.Context, recs []content) (lost []content, failed error) {
	defer r.compactAll()
	if r.auditor.running.Load() { // the samples of each second would look like progress for ever
		r.Index.NoteWork(int64(len(recs)))
	}
	var missing []content
	for i, err := range r.probe(ctx, recs) {
		switch {
		case err == nil:
			r.withEntry(&recs[i], func(s *index.Segment, e *index.Entry, at uint32) { r.learnKey(s, e, at, recs[i].key) })
		case errors.Is(err, kvadapter.ErrNotFound):
			missing = append(missing, recs[i])
		default:
			failed = cmp.Or(failed, err)
		}
	}
	if len(missing) > 0 && r.servers.Measured().Moving {
		var err error
		missing, err = r.move(ctx, missing)
		failed = cmp.Or(failed, err)
	}
	for _, rec := range missing {
		r.withEntry(&rec, func(s *index.Segment, e *index.Entry, _ uint32) {
			if r.noteMissing(s, e, rec) {
				lost = append(lost, rec)
			}
		})
	}
	return lost, failed
}

// serversLack implements lacking for cache servers. It probes only for the records of which the index knows nothing.
func (r *Replica) serversLack(ctx context.Context, recs []content) (lacking []content, err error) {
	var unknown []content
	for _, rec := range recs {
		r.withEntry(&rec, func(_ *index.Segment, e *index.Entry, _ uint32) {
			if isLost(e) {
				lacking = append(lacking, rec)
			} else if needsListing(e) {
				unknown = append(unknown, rec)
			}
		})
	}
	lost, err := r.verify(ctx, unknown)
	return append(lacking, lost...), err
}

// withEntry calls fn under the lock of the segment, if the index still names the bytes of rec.
func (r *Replica) withEntry(rec *content, fn index.Visitor) {
	s := r.Index.Segment(rec.key.Hash)
	s.Lock()
	defer s.Unlock()
	if r.Index.Names(s, rec.key, rec.stored, rec.size) {
		e, i := s.Find(rec.key.Hash)
		fn(s, e, i)
	}
}

// noteMissing notes that the servers lack the record of e, and reports whether this controller has no other copy.
func (r *Replica) noteMissing(s *index.Segment, e *index.Entry, rec content) (lost bool) {
	if !r.needsRecord(e) || r.queue.Value(e.Hash(), rec.stored) != nil {
		return false
	}
	if hasHandle(e) {
		r.auditor.lostBytes.Add(r.Index.Cost()(e.KeyLen(), e.Size()))
	}
	if it := s.Full(e); !r.queue.Behind() && r.loadHot(&it, e.Hash()) {
		rec.value = it.Value
		_, _ = r.restoreLocked(s, &rec, nil) // it fails only for a backend in this process
		return false
	}
	r.markLost(e)
	return true
}

// markLost leaves the item of e to a [Refill].
func (r *Replica) markLost(e *index.Entry) {
	switch {
	case isLost(e):
		return
	case hasHandle(e):
		r.setState(e, recordEvicted)
	default:
		r.setState(e, recordLost)
	}
	r.gaps.lost.Add(1)
}

// move copies records from the former servers of their keys to the current ones. It returns those that no former
// server has, and the first error.
func (r *Replica) move(ctx context.Context, recs []content) (missing []content, failed error) {
	writes, queued := newOutcomes(len(recs)), 0
	note := func(err error) { failed = cmp.Or(failed, err) }
	for i, found := range r.fetch(ctx, recs) {
		switch {
		case errors.Is(found.Err, kvadapter.ErrNotFound):
			missing = append(missing, recs[i])
		case found.Err != nil:
			note(found.Err)
		default:
			r.withEntry(&recs[i], func(s *index.Segment, e *index.Entry, at uint32) {
				r.learnKey(s, e, at, recs[i].key)
				r.queue.Put(writebehind.Entry{Key: recs[i].key, Version: e.Version(), Record: found.Record, Spare: true, Move: true}, writes.next())
			})
			queued += recs[i].size
		}
		if queued >= recordBytes {
			note(writes.wait(ctx, note))
			queued = 0
		}
	}
	note(writes.wait(ctx, note))
	return missing, failed
}

// verifier calls verify for batches of keys.
type verifier struct {
	r      *Replica
	ctx    context.Context
	keys   []attune.Key
	failed error // the first error
}

// probeBatch is how many records are probed together.
const probeBatch = 1024

// add adds a key, which it keeps. It reports whether to go on: other servers may respond after one has failed.
func (v *verifier) add(key attune.Key) bool {
	v.keys = append(v.keys, key)
	if len(v.keys) == probeBatch {
		v.flush()
	}
	return v.ctx.Err() == nil
}

func (v *verifier) flush() {
	_, err := v.r.verify(v.ctx, v.r.expected(v.keys))
	v.failed = cmp.Or(v.failed, err, context.Cause(v.ctx))
	v.keys = v.keys[:0]
}
