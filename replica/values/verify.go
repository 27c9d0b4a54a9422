package values

import (
	"cmp"
	"context"
	"errors"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/timeslice"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/writebehind"
)

// verify probes cache servers for the records of recs, and notes the results in the index. A missing record is
// written again if the hot cache or a former server of its key has the value. verify returns the other missing ones,
// in the memory of recs, and the first error, if some records could not be probed or written.
func (st *servers) verify(ctx context.Context, recs []Content) (left []Content, failed error) {
	if st.auditor.running.Load() { // the samples of each second would look like progress for ever
		st.index.NoteWork(int64(len(recs)))
	}
	missing := recs[:0]
	for i, err := range st.probe(ctx, recs) {
		timeslice.Yield()
		switch {
		case err == nil:
			st.withEntry(&recs[i], func(s *index.Segment, e *index.Entry, at uint32) { st.learnKey(s, e, at, recs[i].Key) })
		case errors.Is(err, kvadapter.ErrNotFound):
			missing = append(missing, recs[i])
		default:
			failed = cmp.Or(failed, err)
		}
	}
	if len(missing) > 0 && st.fleet.Measured().Moving {
		var err error
		missing, err = st.move(ctx, missing)
		failed = cmp.Or(failed, err)
	}
	left = missing[:0]
	for _, rec := range missing {
		timeslice.Yield()
		st.withEntry(&rec, func(s *index.Segment, e *index.Entry, i uint32) {
			if st.noteMissing(s, e, i, rec) {
				left = append(left, rec)
			}
		})
	}
	for st.Compact() {
		timeslice.Yield()
	}
	return left, failed
}

// missingAmong probes only for the records of which the index knows nothing.
func (st *servers) missingAmong(ctx context.Context, recs []Content) (missing []Content, err error) {
	missing = make([]Content, 0, len(recs))
	unprobed := recs[:0]
	for _, rec := range recs {
		st.withEntry(&rec, func(_ *index.Segment, e *index.Entry, _ uint32) {
			if isMissing(e) {
				missing = append(missing, rec)
			} else if st.needsListing(e) {
				unprobed = append(unprobed, rec)
			}
		})
	}
	left, err := st.verify(ctx, unprobed)
	return append(missing, left...), err
}

// noteMissing notes that the servers lack the record of e, and reports whether this controller has no other copy.
func (st *servers) noteMissing(s *index.Segment, e *index.Entry, i uint32, rec Content) bool {
	if !st.needsRecord(e) || st.queue.Value(e.Hash(), rec.Stored) != nil {
		return false
	}
	if hasHandle(e) && !st.index.MayHaveOutlived(e) {
		st.auditor.missingBytes.Add(st.index.Cost()(e.KeyLen(), e.Size()))
	}
	if it := s.Full(e); !st.queue.Behind() && st.Hot().Load(st.index, &it, e.Hash()) {
		rec.Value = it.Value
		st.learnKey(s, e, i, rec.Key)
		st.write(s, e, &rec, nil)
		return false
	}
	st.markMissing(e)
	return true
}

// markMissing leaves the item of e to the search for missing values.
func (st *servers) markMissing(e *index.Entry) {
	switch {
	case isMissing(e):
		return
	case hasHandle(e):
		st.setState(e, recordEvicted)
	default:
		st.setState(e, recordMissing)
	}
	st.missing.Add(1)
}

// move copies records from the former servers of their keys to the current ones. It returns those that no former
// server has, and the first error.
func (st *servers) move(ctx context.Context, recs []Content) (missing []Content, failed error) {
	writes, queued := newOutcomes(len(recs)), 0
	note := func(err error) { failed = cmp.Or(failed, err) }
	for i, found := range st.fetch(ctx, recs) {
		switch {
		case errors.Is(found.Err, kvadapter.ErrNotFound):
			missing = append(missing, recs[i])
		case found.Err != nil:
			note(found.Err)
		default:
			st.withEntry(&recs[i], func(s *index.Segment, e *index.Entry, at uint32) {
				st.learnKey(s, e, at, recs[i].Key)
				st.queue.Put(writebehind.Entry{Key: recs[i].Key, Version: e.Version(), Record: found.Record, Spare: true, Move: true}, writes.next())
			})
			queued += recs[i].Size
		}
		if queued >= BatchBytes {
			note(writes.wait(ctx, note))
			queued = 0
		}
	}
	note(writes.wait(ctx, note))
	return missing, failed
}

// verifier calls verify for batches of keys.
type verifier struct {
	st     *servers
	ctx    context.Context
	job    *Job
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
	err := v.job.Retry(v.ctx, func() error {
		_, err := v.st.verify(v.ctx, v.st.expected(v.keys))
		return err
	})
	v.failed = cmp.Or(v.failed, err, context.Cause(v.ctx))
	v.keys = v.keys[:0]
}

func (st *servers) probe(ctx context.Context, recs []Content) []error {
	errs, wanted := make([]error, len(recs)), make([]kvadapter.Expected, len(recs))
	for i, rec := range recs {
		wanted[i] = kvadapter.Expected{Key: rec.Key, Stamp: st.index.Stamp(rec.Stored), Size: rec.Size}
	}
	if len(recs) > 0 {
		st.fleet.Probe(ctx, wanted, errs)
	}
	return errs
}

func (st *servers) vote(e *index.Entry) (Vote, bool) {
	switch e.Record {
	case recordEvicted:
		return VoteEvicted, false
	case recordMissing:
		return VoteMissing, false
	}
	return VoteUnknown, hasHandle(e) && !st.fleet.Measured().Moving // a probe does not reach the former server of a key
}

// conclude asks for a listing if the round has left items without keys. A failure does not count if no value is missing any more.
func (st *servers) conclude(began Outlook, failed error) error {
	var items [unknown + 1]int64
	st.index.WalkAll(func(_ *index.Segment, e *index.Entry, _ uint32) { items[st.missing.presence(e)]++ })
	// The next round gets the keys of later arrivals from a peer, which costs far less than an audit. So fewer items
	// than arrive in a round wait until the arrivals end.
	if arrived := st.arrivals.Load() - began.Arrivals; items[unknown] > arrived {
		st.auditor.requestListing()
	}
	var listing error
	if items[unknown] > 0 {
		listing = cmp.Or(st.auditor.whyUnlisted(), ErrListingDue)
	}
	if items[absent] > 0 {
		return cmp.Or(failed, listing)
	}
	return listing
}
