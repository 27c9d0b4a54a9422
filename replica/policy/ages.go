package policy

import (
	"time"

	"github.com/attunekv/attune/replica/index"
)

// agesReach is how many entries of each segment Ages compares.
const agesReach = 16

// Ages returns the longest idle time of an item, estimated from a sample, and how long the last evicted item had
// been idle. During an install the sample is empty.
func (p *Policy) Ages() (oldest, evicted time.Duration) {
	now := p.index.Now()
	var longest uint64
	for i := range index.Segments {
		s := p.index.SegmentAt(i)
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
	return time.Duration(longest) * time.Millisecond, time.Duration(p.use.evictedIdle.Load()) * time.Millisecond
}

// UnusedStay returns about how long an item that is not used stays at present. That is the least age, or the age of the
// oldest item if none reaches it or the policy is LRU. It is 0 while the replica does not evict for room.
func (p *Policy) UnusedStay() time.Duration {
	u := &p.use
	evicting := u.evicts.Load() || u.evicted.Load()
	if !evicting || !u.nearlyFull.Load() {
		return 0
	}
	stay, _ := p.Ages()
	if p.Eviction() == Adaptive {
		cutoff := uint64(p.Cutoff())
		stay = min(stay, time.Duration(max(p.index.Now(), cutoff)-cutoff)*time.Millisecond)
	}
	return stay
}

// inUseFor is how long an item counts as in use after a read, for Idle, in milliseconds.
const inUseFor = 60_000

// Idle returns a test for the items that are not in use now. With anyAge, an unread item need not have reached the least age.
func (p *Policy) Idle(anyAge bool) func(*index.Entry) bool {
	now, oldBefore := p.index.Now(), p.Cutoff()
	if anyAge {
		oldBefore = Cutoff(now)
	}
	return func(e *index.Entry) bool {
		oldAndUnread := e.Uses() == 0 && !oldBefore.Young(e.UsedAt())
		isIdle := oldAndUnread || e.Idle(now) > inUseFor
		return isIdle && !p.protects(e, now)
	}
}
