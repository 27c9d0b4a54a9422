package replica

import "time"

// agesReach is how many entries of each segment Ages compares.
const agesReach = 16

// Ages returns the longest idle time of an item, estimated from a sample, and how long the last evicted item had
// been idle. During an install the sample is empty.
func (r *Replica) Ages() (oldest, evicted time.Duration) {
	now := r.now()
	var longest uint64
	for i := range r.segs {
		s := &r.segs[i]
		if s.mu.lockOrGate() != nil {
			break
		}
		for at := uint32(0); at < s.n; at += s.n/agesReach + 1 {
			if e := s.at(at); !e.bare() {
				longest = max(longest, e.idle(now))
			}
		}
		s.mu.Unlock()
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
		stay = min(stay, time.Duration(max(r.now(), cutoff)-cutoff)*time.Millisecond)
	}
	return stay
}
