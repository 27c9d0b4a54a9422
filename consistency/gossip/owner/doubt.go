package owner

import (
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/hlc"
)

// An op that failed with an unknown outcome may have been executed by the key's owner,
// and during a partition its change may arrive arbitrarily late. The client's next
// command must still win: it gets a newer version.

const (
	// maxDoubts bounds the keys that are remembered.
	maxDoubts = 1 << 16
	// doubtMargin is the time that an op is given, after its deadline, to reach its owner's journal. No digest
	// reports the op before it is in the journal.
	doubtMargin = 5 * time.Second
	// doubtAhead is how far the version of such an op may be ahead of its owner's clock. Later writes get versions
	// that are equally far ahead, so a much larger value would not help.
	doubtAhead = 100 * time.Millisecond
	// resolveEvery is how often doubts are checked.
	resolveEvery = 500 * time.Millisecond
)

// doubt records that an op on a key has an unknown outcome.
type doubt struct {
	owner uint64
	until int64 // the newest version that the op may have, in unix milliseconds
	// over is the time after which the op has either taken effect or never will.
	over time.Time
}

// doubts holds the keys of ops whose outcome is unknown. Usually there are none.
type doubts struct {
	n atomic.Int32 // len(keys)

	mu       sync.Mutex // guards the rest; taken after Router.mu, and before the core's mutex
	keys     map[attune.KeyHash]doubt
	resolved time.Time
}

// add records a doubt about a key, unless there are maxDoubts already.
func (ds *doubts) add(key attune.KeyHash, d doubt) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if len(ds.keys) < maxDoubts {
		ds.keys[key] = d
	}
	ds.n.Store(int32(len(ds.keys)))
}

// get returns the zero doubt if there is none.
func (ds *doubts) get(key attune.KeyHash) doubt {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	return ds.keys[key]
}

// wait is how long ops must wait for earlier ops of unknown outcome.
func (ds *doubts) wait(ops []attune.Op) (wait time.Duration) {
	if ds.n.Load() == 0 {
		return 0
	}
	for i := range ops {
		wait = max(wait, time.Until(ds.get(ops[i].Key.Hash).over))
	}
	return wait
}

// resolve drops each doubt whose owner's changes up to the op's deadline have all arrived.
func (ds *doubts) resolve(completeUntil func(owner uint64) int64) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if time.Since(ds.resolved) < resolveEvery {
		return
	}
	maps.DeleteFunc(ds.keys, func(_ attune.KeyHash, d doubt) bool {
		return completeUntil(d.owner) > d.until+doubtMargin.Milliseconds()
	})
	ds.n.Store(int32(len(ds.keys)))
	ds.resolved = time.Now()
}

// After returns the version that a change of a key must be newer than, because a write of unknown
// outcome may still arrive; 0 if there is none.
func (r *Router) After(key attune.KeyHash) attune.Version {
	if r.doubts.n.Load() == 0 {
		return 0
	}
	return hlc.VersionAt(r.doubts.get(key).until)
}
