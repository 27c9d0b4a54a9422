package history

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
)

// VersionOrder returns an error unless the versions of acknowledged writes are in the order of
// time: a write that was called after another had returned has a greater version, whatever the
// keys. This holds at every ordered level, where a single leader at a time issues them. No two
// writes have the same version.
func VersionOrder(h History) error {
	var writes []*Event
	owner := make(map[uint64]*Event)
	for i := range h {
		e := &h[i]
		if !e.writes() || e.Out.Status == Unknown || e.Out.Version == 0 {
			continue
		}
		if other, ok := owner[e.Out.Version]; ok {
			return fmt.Errorf("two writes of the same version:\n%v\n%v", *other, *e)
		}
		owner[e.Out.Version] = e
		writes = append(writes, e)
	}
	return ordered(writes, writes, func(first, second *Event) error {
		if second.Out.Version > first.Out.Version {
			return nil
		}
		return fmt.Errorf("a later write has the lower version:\n%v\n%v", *first, *second)
	})
}

// FreshReads returns an error for a read that is older than something known before its call: an
// acknowledged write of the key, or another read. It finds part of what Linearizable finds, in
// n log n, so it can also check histories that are too long for a search. A miss is checked
// only for a key without deletes.
func FreshReads(h History) error {
	keys := h.perKey()
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		var known, reads []*Event
		mortal := false
		events := keys[key]
		if _, err := versionValues(key, events); err != nil {
			return err
		}
		for i := range events {
			e := &events[i]
			switch {
			case e.Op.evicts():
			case e.Op.Kind == Delete || e.Op.Kind == Flush:
				mortal = true
			case e.Out.Status == Hit && e.Out.Version != 0:
				known, reads = append(known, e), append(reads, e)
			case e.Out.Status == Miss:
				reads = append(reads, e)
			case e.Out.Version != 0 && e.writes():
				known = append(known, e)
			}
		}
		evictions := events.evictions()
		err := ordered(known, reads, func(first, second *Event) error {
			removed := second.Out.Status == Miss && (mortal || mayHaveEvicted(evictions, first, second.Return))
			if second.Out.Version >= first.Out.Version || removed {
				return nil
			}
			return fmt.Errorf("a read returns an older version than one known before its call:\n%v\n%v", *first, *second)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// ordered calls check for each event e of second. The other argument is the event with the greatest version
// among the events of first that returned before e was called. If there is no such event, e is skipped.
func ordered(first, second []*Event, check func(first, second *Event) error) error {
	first, second = slices.Clone(first), slices.Clone(second)
	slices.SortFunc(first, func(a, b *Event) int { return cmp.Compare(a.Return, b.Return) })
	slices.SortFunc(second, func(a, b *Event) int { return cmp.Compare(a.Call, b.Call) })
	var newest *Event
	for _, e := range second {
		for len(first) > 0 && first[0].Return < e.Call {
			if newest == nil || first[0].Out.Version > newest.Out.Version {
				newest = first[0]
			}
			first = first[1:]
		}
		if newest == nil {
			continue
		}
		if err := check(newest, e); err != nil {
			return err
		}
	}
	return nil
}
