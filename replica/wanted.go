package replica

import (
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/loss"
	"github.com/attunekv/attune/replica/index"
)

// An entry can arrive without its value: from a reconciliation, or as a touch that has overtaken its set. The peer that
// has the value then has the only copy. So the index knows these entries over every backend, by entry.record.

// MaxWanted is the largest number of items that are requested from a peer by their hashes.
const MaxWanted = 4096

// noteWithoutValue notes that e, the entry of key, was merged without its value. The value is fetched by its key if
// that is known, and else by a backfill.
func (r *Replica) noteWithoutValue(e *index.Entry, key attune.Key) {
	if r.records == nil {
		e.Record = recordUnchecked
	}
	if r.servers != nil || !r.awaited.Add(key) {
		r.withoutValues.Add(1)
	}
}

// noteOnDisk notes that a backend on disk, or its queue, has the record of e. For other backends it does nothing.
func (r *Replica) noteOnDisk(e *index.Entry) {
	if r.records == nil {
		e.Record = 0
	}
}

// WithoutValues counts the times, since Open, that items were indexed whose values a backfill must look for.
func (r *Replica) WithoutValues() int64 { return r.withoutValues.Load() }

// wants reports whether the backend lacks the record of e, or may lack it.
func (r *Replica) wants(e *index.Entry) bool {
	switch {
	case r.isHandle(e.Record) || !r.needsRecord(e):
		return false
	case r.records == nil:
		return e.Record == recordUnchecked
	}
	return e.Record != recordKeyless
}

// Wants reports whether [Replica.Wanted] counts the item of a key.
func (r *Replica) Wants(h attune.KeyHash) bool {
	s := r.Index.Segment(h)
	s.Lock()
	defer s.Unlock()
	e, _ := s.Find(h)
	return e != nil && r.wants(e)
}

// Wanted returns the number of items whose records the backend lacks or may lack, and their hashes if there are at
// most [MaxWanted]. Over a backend on disk it counts only items that were merged since Open. It scans the whole index.
func (r *Replica) Wanted() (n int, hashes []attune.KeyHash) {
	note := func(_ *index.Segment, e *index.Entry, _ uint32) {
		if !r.wants(e) {
			return
		}
		n++
		if n <= MaxWanted {
			hashes = append(hashes, e.Hash())
		}
	}
	for p := new(index.Pass); !p.Done(); {
		r.Index.NoteWork(int64(r.Index.Walk(p, index.WalkChunk, note)))
	}
	if n > MaxWanted {
		return n, nil
	}
	return n, hashes
}

// ReportLoss logs, at most once a minute, that the engine is about to evict items because their values are lost.
// byMajority means that some members have not answered.
func (r *Replica) ReportLoss(removals []attune.Change, byMajority bool) {
	r.observeLoss(removals, byMajority)
	if !slices.ContainsFunc(removals, r.removesNeeded) {
		return
	}
	if minute := time.Now().Unix() / 60; r.lossReported.Swap(minute) != minute {
		r.log.Warn("items are evicted, as no backend has their values", loss.Backend.Field(),
			zap.Int("items", len(removals)), zap.Bool("by_majority", byMajority))
	}
}

// removesNeeded reports whether the backend should still have the record of the item that c removes.
func (r *Replica) removesNeeded(c attune.Change) bool {
	s := r.Index.Segment(c.Key.Hash)
	s.Lock()
	defer s.Unlock()
	e, _ := s.Find(c.Key.Hash)
	return e != nil && r.needsRecord(e)
}
