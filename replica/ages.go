package replica

import (
	"time"

	"github.com/attunekv/attune/replica/index"
)

// agesReach is how many entries of each segment Ages compares.
const agesReach = 16

// Ages returns the longest idle time of an item, estimated from a sample, and how long the last evicted item had
// been idle. During an install the sample is empty.
func (r *Replica) Ages() (oldest, evicted time.Duration) {
	now := r.Index.Now()
	var longest uint64
	for i := range index.Segments {
		s := r.Index.SegmentAt(i)
		if !s.LockUnlessInstalling() {
			break
		}
		for at := uint32(0); at < s.Len(); at += s.Len()/agesReach + 1 {
			if e := s.At(at); !e.Bare() {
				longest = max(longest, e.Idle(now))
			}
		}
		s.Unlock()
	}
	return time.Duration(longest) * time.Millisecond, time.Duration(r.use.evictedIdle.Load()) * time.Millisecond
}

// UnusedStay returns about how long an item that is not used stays at present. That is the least age, or the age of the
// oldest item if none reaches it or the policy is LRU. It is 0 while the replica does not evict for room.
func (r *Replica) UnusedStay() time.Duration {
	u := &r.use
	evicting := u.evicts.Load() || u.evicted.Load()
	if !evicting || !u.nearlyFull.Load() {
		return 0
	}
	stay, _ := r.Ages()
	if r.Eviction() == Adaptive {
		cutoff := uint64(r.cutoff())
		stay = min(stay, time.Duration(max(r.Index.Now(), cutoff)-cutoff)*time.Millisecond)
	}
	return stay
}
