package gossip

import (
	"time"

	"github.com/attunekv/attune"
)

// An op that failed with an unknown outcome may have been executed by the key's owner,
// and during a partition its change may arrive arbitrarily late. The client's next
// command must still win: a write gets a newer version, and a delete leaves a tombstone
// even if the key is absent here.

const (
	// maxDoubts bounds the keys that are remembered.
	maxDoubts = 1 << 16
	// doubtMargin is the time after its deadline for an op to reach its owner's journal; no
	// digest reports it earlier.
	doubtMargin = 5 * time.Second
	// doubtAhead is how far ahead of its owner's clock the version of such an op may be.
	// The versions of later writes are, too, so there is no use in much more.
	doubtAhead = 100 * time.Millisecond
)

// doubt is about one key.
type doubt struct {
	owner uint64
	until int64 // the newest version that the op may have, in unix milliseconds
	// over is when the op has taken effect, or never will.
	over time.Duration
}

// doubt notes that ops may take effect at the owner of their keys, within left.
func (k *core) doubt(ops []attune.Op, which []int, owner uint64, left time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	until, over := k.clock.now()+(left+doubtAhead).Milliseconds(), k.clock.mono()+left
	if p := k.peers[owner]; p != nil {
		until += p.offset.most
	}
	for _, i := range which {
		if len(k.doubts) < maxDoubts {
			k.doubts[ops[i].Key.Hash] = doubt{owner, until, over}
		}
	}
	k.doubtful.Store(int32(len(k.doubts)))
}

// doubted returns the version that a change of a key must be newer than, because of an
// op of unknown outcome; 0 if there is none.
func (k *core) doubted(key attune.KeyHash) attune.Version {
	if d, ok := k.doubts[key]; ok {
		return versionAt(d.until)
	}
	return 0
}

// doubtWait is how long ops must wait for earlier ops of unknown outcome.
func (k *core) doubtWait(ops []attune.Op) (wait time.Duration) {
	if k.doubtful.Load() == 0 {
		return 0
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.clock.mono()
	for i := range ops {
		if d, ok := k.doubts[ops[i].Key.Hash]; ok {
			wait = max(wait, d.over-now)
		}
	}
	return wait
}

// inDoubt reports whether a write to key may still arrive.
func (k *core) inDoubt(key attune.KeyHash) bool {
	if k.doubtful.Load() == 0 {
		return false
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.doubted(key) != 0
}

// resolve drops a doubt once all changes have arrived that its owner made before the
// deadline.
func (k *core) resolve() {
	for key, d := range k.doubts {
		p := k.peers[d.owner]
		if p == nil || p.time > d.until+doubtMargin.Milliseconds() && p.hash == p.reportedHash && k.seqOf(p.id) >= p.vv[p.id].seq {
			delete(k.doubts, key)
		}
	}
	k.doubtful.Store(int32(len(k.doubts)))
}
