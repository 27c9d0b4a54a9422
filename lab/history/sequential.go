package history

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
)

// Process defines the program order for Sequential: commands for which it returns the same number belong to
// one process.
type Process func(e *Event) int

// BySession makes each connection a process, which is the guarantee for clients without state
// of their own.
func BySession(e *Event) int { return e.Session }

// ByClient makes each client a process, with all its connections.
func ByClient(e *Event) int { return e.Client }

// Sequential returns an error unless there is one order of all commands, with those of each
// process in the order of their calls and the writes in the order of their versions, in which
// every response is correct.
//
// As the order of writes is known, no search is needed. The position of a process is the newest
// version that it has seen. Its own write moves it to that version. A read of version v is
// correct at the positions from v up to the next write of the key: the process must not be past
// them, and is at v or later afterwards. A miss is correct between a delete and the next write.
// Processes interact only through the order of writes, so each can be checked separately, and
// it is always right to advance as little as possible.
//
// The check is not exact, as clients do not receive all information. Writes of unknown outcome
// count from the first read that returns them. The version of a delete is unknown: it may be
// any between what its process saw before and what it did later. Failed conditions (NOT_STORED
// of an add, EXISTS) are not checked. The previous item of a write is checked only for a cas:
// no other write is between the version it compares and its own.
func Sequential(h History, process Process) error {
	if err := sane(h); err != nil {
		return err
	}
	if err := VersionOrder(h); err != nil {
		return err
	}
	s := sequence{writes: make(map[string][]uint64), deletes: make(map[string][]*removal)}
	if err := s.learn(h); err != nil {
		return err
	}
	processes := make(map[int][]*Event)
	sorted := h.byCall()
	for i := range sorted {
		e := &sorted[i]
		processes[process(e)] = append(processes[process(e)], e)
	}
	for _, p := range slices.Sorted(maps.Keys(processes)) {
		s.bound(processes[p])
	}
	for _, p := range slices.Sorted(maps.Keys(processes)) {
		if err := s.walk(processes[p]); err != nil {
			return err
		}
	}
	return nil
}

// sequence is the order of the writes, as far as it is known.
type sequence struct {
	writes  map[string][]uint64   // by key, ascending
	deletes map[string][]*removal // by key; flushes are under ""
}

// removal is a delete or flush: its version is above low and below high.
type removal struct {
	low, high uint64
	since     int64 // an eviction explains no miss before this time
	owed      bool  // see Op.Owed
}

const never = math.MaxUint64

// learn collects the writes, and does the checks that do not depend on processes.
func (s *sequence) learn(h History) error {
	for key, events := range h.perKey() {
		if _, err := versionValues(key, events); err != nil {
			return err
		}
		written := make(map[string]bool)
		for i := range events {
			written[events[i].Op.Value] = true
		}
		set := make(map[uint64]bool)
		for i := range events {
			e := &events[i]
			if e.Out.Version != 0 {
				set[e.Out.Version] = true
			}
			if e.Out.Status != Hit {
				continue
			}
			for _, token := range tokens(e.Out.Value) {
				if !written[token] {
					return fmt.Errorf("%q was never written to %s, but read: %v", token, key, *e)
				}
			}
		}
		s.writes[key] = slices.Sorted(maps.Keys(set))
		for i := range events {
			e := &events[i]
			if e.Op.Kind != CAS || e.Out.Status != Stored || e.Out.Version == 0 {
				continue
			}
			if next := s.after(key, e.Op.Compare); next != e.Out.Version {
				return fmt.Errorf("the write @%d is between the version that a cas compares and its own: %v", next, *e)
			}
		}
	}
	return nil
}

// after returns the version of the first write of key after v, or never.
func (s *sequence) after(key string, v uint64) uint64 {
	all := s.writes[key]
	i, found := slices.BinarySearch(all, v)
	if found {
		i++
	}
	if i == len(all) {
		return never
	}
	return all[i]
}

// bound computes bounds for the versions of the removals of a process: above everything it saw
// before, and below everything it did later. Misses are ignored, as their positions depend on
// removals.
func (s *sequence) bound(events []*Event) {
	var own []*removal
	pos := uint64(0)
	for _, e := range events {
		if (e.Op.Kind == Delete || e.Op.Kind == Flush) && e.writes() {
			r := &removal{low: pos, high: never}
			if e.Op.evicts() {
				r = &removal{low: e.Op.Compare, high: e.Op.Compare + 1, since: e.Call}
			}
			if e.Op.Owed {
				r.low, r.owed = e.Op.Oldest, true
			}
			key := e.Op.Key
			if e.Op.Kind == Flush {
				key = ""
			}
			s.deletes[key] = append(s.deletes[key], r)
			if e.Out.Status != Unknown { // one of unknown outcome may take effect at any later time
				own = append(own, r)
			}
			continue
		}
		end := e.Out.Version
		if e.Out.Status == Hit {
			end = s.after(e.Op.Key, e.Out.Version)
		}
		if e.Out.Version == 0 {
			continue
		}
		for _, r := range own {
			r.high = min(r.high, end)
		}
		pos = max(pos, e.Out.Version)
	}
}

// walk checks one process.
func (s *sequence) walk(events []*Event) error {
	pos := uint64(0)
	at := events[0] // the event that moved the process to pos
	removed := make(map[string]uint64)
	flushed := uint64(0)
	wrong := func(e *Event, why string) error {
		var own History
		for _, other := range events {
			own = append(own, *other)
			if other == e {
				break
			}
		}
		return fmt.Errorf("not sequentially consistent: %s\nIt is at version %d since %v\n%v\nThe process:\n%s", why, pos, *at, *e, story(own, 20))
	}
	for _, e := range events {
		key, v := e.Op.Key, e.Out.Version
		switch {
		case e.Out.Status == Unknown:
		case e.Op.Kind == Delete && e.Out.Status == Deleted:
			removed[key] = max(pos, removed[key])
		case e.Op.Kind == Flush:
			flushed = pos
		case e.Out.Status == Stored || e.Out.Status == Counted:
			if v == 0 {
				continue
			}
			if v <= pos {
				return wrong(e, "a process writes an older version than one it has seen")
			}
			pos, at = v, e
		case e.Out.Status == Hit && v != 0:
			if s.after(key, v) <= pos {
				return wrong(e, "a process reads an older version of a key than one it has seen")
			}
			if gone, ok := removed[key]; (ok && v <= gone) || v <= flushed {
				return wrong(e, "a process reads an item that it has deleted")
			}
			if v > pos {
				pos, at = v, e
			}
		case e.Out.Status == Miss, e.Out.Status == NotFound, e.Out.Status == NotStored && e.Op.Kind != Add:
			begin, ok := s.gap(key, pos, e.Return)
			if !ok {
				return wrong(e, "a process misses an item that it has seen, without a delete since then")
			}
			if s.onlyProxiesRemove(key) {
				removed[key] = max(begin, removed[key])
			}
			if begin > pos {
				pos, at = begin, e
			}
		}
	}
	return nil
}

// onlyProxiesRemove reports whether a key has removals, and all of them follow writes that have failed at a proxy.
func (s *sequence) onlyProxiesRemove(key string) bool {
	removals := slices.Concat(s.deletes[key], s.deletes[""])
	return len(removals) > 0 && !slices.ContainsFunc(removals, func(r *removal) bool { return !r.owed })
}

// gap returns the lowest position, not before pos, at which key may be absent by a time.
func (s *sequence) gap(key string, pos uint64, by int64) (begin uint64, ok bool) {
	all := s.writes[key]
	if len(all) == 0 || pos < all[0] {
		return pos, true // not written yet
	}
	removals := slices.Concat(s.deletes[key], s.deletes[""])
	i, found := slices.BinarySearchFunc(all, pos, cmp.Compare[uint64])
	if !found {
		i-- // the newest write up to the position of the process
	}
	for ; i < len(all); i++ {
		end := uint64(never)
		if i+1 < len(all) {
			end = all[i+1]
		}
		low := uint64(never)
		for _, r := range removals {
			if r.since <= by && r.low < end && r.high > all[i] {
				low = min(low, max(r.low, all[i]))
			}
		}
		if low != never {
			return max(pos, low), true
		}
	}
	return 0, false
}
