package values

import (
	"context"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
)

// A write that has failed or was dropped leaves only its own record in doubt. A recheck probes for these records. An audit
// would take as long as the cache is large, and the next failure would often come before the pause after it has ended.

const (
	// The keys of leastDoubts records may wait for a recheck, or those of one in doubtedPart items if that is more.
	leastDoubts = 1024
	doubtedPart = 256
	// The pause after a recheck is recheckPause for each item, as the search scans the index for what was found missing.
	recheckPause = time.Microsecond
)

// doubt notes that the servers may lack the record of a key. It may be called under the locks of the index and the queue.
func (a *auditor) doubt(key attune.Key) {
	hasRoom := a.doubted.Len() < max(leastDoubts, a.st.index.Len()/doubtedPart)
	// Behind a proxy, the failure may be the only sign that a server has restarted.
	if !a.st.fleet.Measured().ReportsResets || !hasRoom || !a.doubted.Add(key) {
		a.dropped.Store(true)
	}
}

// hasDoubts reports whether a recheck is due or running. The caller holds a.mu.
func (a *auditor) hasDoubts() bool { return a.rechecking || a.doubted.Len() > 0 }

// recheck verifies the records that are in doubt, if the servers respond. It reports whether it has tried.
func (a *auditor) recheck(ctx context.Context) bool {
	keys := a.beginRecheck()
	if len(keys) == 0 {
		return false
	}
	v := verifier{st: a.st, ctx: ctx}
	for _, key := range keys {
		v.add(key)
	}
	v.flush()
	for _, key := range keys {
		a.doubtEviction(key.Hash)
		if v.failed != nil {
			a.doubt(key)
		}
	}
	a.endRecheck()
	return true
}

func (a *auditor) beginRecheck() []attune.Key {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.down != nil || a.next.reset { // after a reset, the search must first learn how much is missing
		return nil
	}
	keys := a.doubted.TakeAll()
	a.rechecking = len(keys) > 0
	return keys
}

func (a *auditor) endRecheck() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.rechecking = false
	a.st.missing.audited(false)
}

// doubtEviction is doubtEvictions for one key.
func (a *auditor) doubtEviction(h attune.KeyHash) {
	s := a.st.index.Segment(h)
	s.Lock()
	defer s.Unlock()
	if e, _ := s.Find(h); e != nil {
		doubtEvictionOf(e)
	}
}

// doubtEvictionOf notes that a fault may be why the record of e is missing.
func doubtEvictionOf(e *index.Entry) {
	if e.Record == recordEvicted {
		e.Record = recordMissing
	}
}
