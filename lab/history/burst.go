package history

import (
	"fmt"
	"maps"
	"math/bits"
	"slices"
)

// SomeOrder checks a history of [Bursts]. It returns an error unless each key has, in s, a state that some order of its
// burst gives on one memcached, where the commands of each connection keep their order. Responses are not checked. It
// skips keys with a command of unknown outcome, and those for whose period [Rules.Connected] does not hold.
func SomeOrder(h History, s Survey, r Rules) error {
	return eachBurst(h, s, func(b *keyBurst, final Outcome) error {
		unknown := slices.ContainsFunc(b.all, func(e Event) bool { return e.Out.Status == Unknown && !e.Op.evicts() })
		if unknown || len(b.commands) == 0 {
			return nil
		}
		start, end := b.period()
		if !r.connected(b.commands[0].Op.Key, start, end) {
			return nil
		}
		evictions := b.all.evictions()
		if final.Status == Miss && (r.Lossy || b.mayEndEvicted(evictions)) {
			return nil
		}
		begin, commands := item{}, b.commands
		if b.first != nil {
			if r.MayLose != nil && r.MayLose(*b.first) {
				return nil
			}
			if b.allSawFirst {
				begin = item{present: true, value: burstFirst}
			} else {
				commands = append(History{*b.first}, commands...)
			}
		}
		if someOrderReaches(begin, commands, final) {
			return nil
		}
		for _, e := range evictions { // each may have lost against a concurrent command
			commands = append(commands, e)
			if e.Call <= end && final.Status == Hit && someOrderReaches(begin, commands, final) {
				return nil
			}
		}
		return fmt.Errorf("no order of these commands ends with %v:\n%s", final, story(b.all, 20))
	})
}

func someOrderReaches(begin item, commands History, final Outcome) bool {
	search := orderSearch{commands: commands, goal: item{present: final.Status == Hit, value: final.Value}, tried: make(map[partialOrder]bool)}
	return search.reaches(partialOrder{state: begin})
}

// orderSearch looks for an order of commands that ends with a given state.
type orderSearch struct {
	commands History // at most 64, in the order of calls
	goal     item
	tried    map[partialOrder]bool
}

// partialOrder is the state after some commands of an orderSearch.
type partialOrder struct {
	done  uint64 // has a bit for each of these commands
	state item
}

// reaches reports whether the remaining commands can lead to the goal.
func (s *orderSearch) reaches(from partialOrder) bool {
	if bits.OnesCount64(from.done) == len(s.commands) {
		return from.state == s.goal
	}
	if s.tried[from] {
		return false
	}
	s.tried[from] = true
	var sessions []int // those whose next command was found
	for i, e := range s.commands {
		if from.done&(1<<i) != 0 || slices.Contains(sessions, e.Session) {
			continue
		}
		sessions = append(sessions, e.Session)
		next := partialOrder{done: from.done | 1<<i, state: from.state}
		if !e.Op.touches() {
			next.state, _ = step(from.state, e.Op, Outcome{}, map[uint64]string{e.Op.Compare: burstFirst})
		}
		if s.reaches(next) {
			return true
		}
	}
	return false
}

// NotRevived checks a history of [Bursts], whatever its faults. It returns an error if s has an item that a client has
// deleted, and that nothing but touches can have brought back.
func NotRevived(h History, s Survey, r Rules) error {
	return eachBurst(h, s, func(b *keyBurst, final Outcome) error {
		stores := func(e Event) bool { return e.puts() && !e.Op.touches() }
		deletes := func(e Event) bool { return e.Out.Status == Deleted && (r.MayLose == nil || !r.MayLose(e)) }
		if final.Status == Hit && slices.ContainsFunc(b.commands, deletes) && !slices.ContainsFunc(b.commands, stores) {
			return fmt.Errorf("a deleted item has returned as %v:\n%s", final, story(b.all, 20))
		}
		return nil
	})
}

// touches reports whether o changes only the expiry of an item.
func (o Op) touches() bool { return o.Kind == Touch || o.Kind == Gat }

// keyBurst is the history of one key of [Bursts].
type keyBurst struct {
	all         History
	first       *Event  // the set before the burst; nil if there was none
	allSawFirst bool    // otherwise it is concurrent with the burst
	commands    History // the burst, in the order of calls
}

// period returns when the burst began and ended.
func (b *keyBurst) period() (from, to int64) {
	for _, e := range b.commands {
		to = max(to, e.Return)
	}
	return b.commands[0].Call, to
}

// mayEndEvicted reports whether one of some evictions may have removed the newest item of the burst.
func (b *keyBurst) mayEndEvicted(evictions History) bool {
	stays := func(e Event) bool { return e.puts() && !mayHaveEvicted(evictions, &e, Forever) }
	return len(evictions) > 0 && !slices.ContainsFunc(b.commands, stays)
}

// eachBurst calls check with the final state of each key, and returns the first error.
func eachBurst(h History, s Survey, check func(b *keyBurst, final Outcome) error) error {
	if err := sane(h); err != nil {
		return err
	}
	if err := s.Agree(); err != nil {
		return err
	}
	keys := h.perKey()
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		b := &keyBurst{all: keys[key], allSawFirst: true}
		for _, e := range b.all {
			switch {
			case e.Op.evicts():
			case e.Op.Kind == Get:
				b.allSawFirst = b.allSawFirst && e.Out.Status == Hit
			case e.Op.Value == burstFirst:
				b.first = &e
			default:
				b.commands = append(b.commands, e)
			}
		}
		final, _ := s.final(key)
		if err := check(b, final); err != nil {
			return err
		}
	}
	return nil
}
