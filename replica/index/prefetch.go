package index

import (
	"unsafe"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/prefetch"
)

// PrefetchSteps is the number of steps of Prefetch.
const PrefetchSteps = 3

// Prefetch loads the memory that a lookup of key will touch into the CPU cache: the table in step
// 0, then the entry, then the record. Each step reads the memory of the previous one, so a caller
// runs a step for many keys before it runs the next. The last step calls record, under the lock.
func (x *Index) Prefetch(key attune.KeyHash, step int, record func(*Entry)) {
	s := x.Segment(key)
	if s.lockOrGate() != nil {
		return
	}
	s.prefetchStep(key, step, record)
	s.Unlock()
}

func (s *Segment) prefetchStep(key attune.KeyHash, step int, record func(*Entry)) {
	if step == 0 {
		prefetch.Line(unsafe.Pointer(&s.table[s.table.home(key[1])]))
		return
	}
	for i := range s.table.candidates(key[1]) {
		if e := s.At(i); step == 1 {
			prefetch.Line(unsafe.Pointer(e))
			prefetch.Line(unsafe.Pointer(&e.Record)) // half of the entries lie in two cache lines
		} else {
			record(e)
		}
		return
	}
	s.prefetchGhost(key) // a write of the key would add it
}

// PrefetchRemoval loads what the removal of an entry touches besides the entry.
func (x *Index) PrefetchRemoval(key attune.KeyHash) {
	s := x.Segment(key)
	s.Lock()
	defer s.Unlock()
	s.prefetchStep(key, 0, nil)
	s.prefetchGhost(key)
}

func (s *Segment) prefetchGhost(key attune.KeyHash) {
	if len(s.ghosts) > 0 {
		slot, _ := s.ghosts.slot(key)
		prefetch.Line(unsafe.Pointer(slot))
	}
}
