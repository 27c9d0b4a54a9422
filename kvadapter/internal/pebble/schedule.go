package pebble

import (
	"runtime"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// A compaction has several buffers of the size of the largest value, outside Pebble's cache. So the stores of all
// shards together run as many compactions as a single store would, and take turns.

// maxCompactions is how many compactions a backend runs at a time.
func maxCompactions() int { return max(1, runtime.GOMAXPROCS(0)/2) }

// compactionSlots limits the compactions of several stores. Its zero value is ready for use.
type compactionSlots struct {
	// granting is held during calls of a store, so that the store can wait for their end. Locks are taken in this order:
	// granting, the mutex of a store, mu.
	granting sync.Mutex

	mu      sync.Mutex
	running int
	waiting []*storeScheduler // the stores that may have work, in the order of their turns
}

// storeScheduler is the part of one store in compactionSlots. It is also the handle of each of its compactions.
type storeScheduler struct {
	slots *compactionSlots
	// slots.mu guards these.
	db      pebble.DBForCompaction // nil unless the store is open
	running int
}

var (
	_ pebble.CompactionScheduler   = (*storeScheduler)(nil)
	_ pebble.CompactionGrantHandle = (*storeScheduler)(nil)
)

// Register implements pebble.CompactionScheduler.
func (s *storeScheduler) Register(_ int, db pebble.DBForCompaction) {
	s.slots.mu.Lock()
	defer s.slots.mu.Unlock()
	s.db = db
}

// Unregister implements pebble.CompactionScheduler.
func (s *storeScheduler) Unregister() {
	c := s.slots
	c.granting.Lock()
	defer c.granting.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	s.db = nil
	c.waiting = slices.DeleteFunc(c.waiting, func(other *storeScheduler) bool { return other == s })
}

// TrySchedule implements pebble.CompactionScheduler. After a refusal Pebble does not ask again, but waits for a grant.
func (s *storeScheduler) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	s.slots.mu.Lock()
	defer s.slots.mu.Unlock()
	if !s.mayRunLocked() {
		s.enqueueLocked()
		return false, nil
	}
	s.countLocked(1)
	return true, s
}

func (s *storeScheduler) mayRunLocked() bool {
	return s.db != nil && s.slots.running < maxCompactions() && s.running < max(s.db.GetAllowedWithoutPermission(), 1)
}

func (s *storeScheduler) enqueueLocked() {
	if c := s.slots; s.db != nil && !slices.Contains(c.waiting, s) {
		c.waiting = append(c.waiting, s)
	}
}

func (s *storeScheduler) countLocked(compactions int) {
	s.running += compactions
	s.slots.running += compactions
}

// Done implements pebble.CompactionGrantHandle. It passes the free slots on to the stores that wait.
func (s *storeScheduler) Done() {
	c := s.slots
	c.granting.Lock()
	defer c.granting.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	s.countLocked(-1)
	for {
		i := slices.IndexFunc(c.waiting, (*storeScheduler).mayRunLocked)
		if i < 0 {
			return
		}
		next := c.waiting[i]
		c.waiting = slices.Delete(c.waiting, i, i+1)
		next.grantLocked()
	}
}

// grantLocked offers a slot to the store. It unlocks slots.mu meanwhile.
func (s *storeScheduler) grantLocked() {
	db := s.db
	s.countLocked(1)
	s.slots.mu.Unlock()
	accepted := db.Schedule(s)
	s.slots.mu.Lock()
	if accepted {
		s.enqueueLocked() // Pebble waits for further grants until it has declined one
	} else {
		s.countLocked(-1)
	}
}

// The other methods of the two interfaces report what this scheduler does not need.

func (*storeScheduler) UpdateGetAllowedWithoutPermission()                {}
func (*storeScheduler) Started()                                          {}
func (*storeScheduler) MeasureCPU(pebble.CompactionGoroutineKind)         {}
func (*storeScheduler) CumulativeStats(pebble.CompactionGrantHandleStats) {}
