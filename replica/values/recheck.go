package values

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
)

// A write that has failed or was dropped leaves only its own record in doubt. A recheck probes for these records. An audit
// would take as long as the cache is large, and the next failure would often come before the pause after it has ended.

// lateAfter is how long after the last failure the keys get their last recheck. A request that has timed out may still
// reach its server, and replace a newer record.
const lateAfter = 5 * time.Second

// doubts are the keys of writes that have failed. The methods may be called concurrently, and under the locks of the index
// and the queue.
type doubts struct {
	mu       sync.Mutex
	keys     keyFilter // those that await their last recheck; nil if there are none
	last     time.Time // when a key was last added
	due      bool      // a record may be missing, and no recheck has begun since
	checking keyFilter // the keys of the recheck in progress, if that was due; else nil
}

// add adds a key of an index with so many items. mayLack is false if the failure itself has left no record missing.
func (d *doubts) add(h attune.KeyHash, items int64, mayLack bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.keys == nil {
		d.keys = newKeyFilter(items)
	}
	d.keys.add(h)
	d.last = time.Now()
	d.due = d.due || mayLack
}

// pending reports whether records may be missing that no recheck has found yet.
func (d *doubts) pending() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.due || d.checking != nil
}

// cover reports whether a pending recheck probes for a key.
func (d *doubts) cover(h attune.KeyHash) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	inNext := d.due && d.keys.mayHave(h)
	inCurrent := d.checking != nil && d.checking.mayHave(h)
	return inNext || inCurrent
}

// begin returns the keys for a recheck, or nil if it is not the time for one.
func (d *doubts) begin() keyFilter {
	d.mu.Lock()
	defer d.mu.Unlock()
	keys, isLast := d.keys, time.Since(d.last) >= lateAfter
	if !d.due && !isLast {
		return nil
	}
	if d.due {
		d.due, d.checking = false, keys
	}
	if isLast {
		d.keys = nil
	}
	return keys
}

func (d *doubts) end() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.checking = nil
}

// noteFailure notes a write that has failed.
func (a *auditor) noteFailure(w *kvadapter.Write, err error) {
	switch {
	case errors.Is(err, kvadapter.ErrFull):
		a.refused.Store(true)
		a.dropped.Store(true)
	case w.Kind.Deletes():
		if a.st.fleet.Measured().ReportsResets {
			a.doubts.add(w.Key.Hash, a.st.index.Items(), false)
		}
	case errors.Is(err, kvadapter.ErrTooLarge):
		a.dropped.Store(true) // each finding fetches the value in vain, so that must not be as frequent as rechecks
	default:
		a.failures.note(err)
		a.noteUnstored(w.Key)
	}
}

// noteUnstored notes that the servers may lack the record of a key.
func (a *auditor) noteUnstored(key attune.Key) {
	if a.st.fleet.Measured().ReportsResets {
		a.doubts.add(key.Hash, a.st.index.Items(), true)
	} else {
		a.dropped.Store(true) // behind a proxy, the failure may be the only sign that a server has restarted
	}
}

// recheck verifies the records that are in doubt, if it is the time for that. It reports whether it has tried.
func (a *auditor) recheck(ctx context.Context) bool {
	a.mu.Lock()
	// After a reset the search must first learn how much is missing.
	waits := a.down != nil || a.next.reset
	a.mu.Unlock()
	if waits {
		return false
	}
	keys := a.doubts.begin()
	if keys == nil {
		return false
	}
	keyless, err := a.verifyAmong(ctx, a.st.BeginGuardedJob(), keys)
	a.st.index.WalkAll(func(_ *index.Segment, e *index.Entry, _ uint32) {
		if !keys.mayHave(e.Hash()) {
			return
		}
		if e.Record == recordEvicted {
			e.Record = recordMissing
		}
		if err != nil {
			a.doubts.add(e.Hash(), a.st.index.Items(), true)
		}
	})
	a.mu.Lock()
	defer a.mu.Unlock()
	a.next.dropped = a.next.dropped || keyless
	a.doubts.end()
	a.st.missing.audited(false)
	return true
}

// verifyAmong verifies the records of the keys that a filter may have. keyless reports that only an audit can verify some, as
// the index had no room for their keys. err is the first error of a probe or a move.
func (a *auditor) verifyAmong(ctx context.Context, job *Job, filter keyFilter) (keyless bool, err error) {
	st := a.st
	var keys []attune.Key
	collect := func(_ *index.Segment, e *index.Entry, _ uint32) {
		switch {
		case !filter.mayHave(e.Hash()):
		case hasHandle(e):
			keys = append(keys, attune.Key{Text: bytes.Clone(st.Key(e)), Hash: e.Hash()})
		case e.Record == recordKeyless:
			keyless = true
		}
	}
	v := verifier{st: st, ctx: ctx, job: job}
	for p := new(index.Pass); p.Continue() && ctx.Err() == nil; keys = keys[:0] {
		st.index.Walk(p, index.WalkChunk, collect)
		for _, key := range keys {
			v.add(key)
		}
	}
	v.flush()
	return keyless, v.failed
}
