package sim

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/attunekv/attune/internal/tools/history"
)

// This file has what the faults of a seed may cost by the rules of the level. The checkers object to any other loss.

// window is a period, by the clock of the load.
type window struct{ from, to int64 }

func (w window) overlaps(from, to int64) bool { return to >= w.from && from <= w.to }

func (w window) contains(at int64) bool { return w.overlaps(at, at) }

// risk is a window in which writes at causal and eventual may be lost.
type risk struct {
	window
	node     string       // only commands that were sent to this controller; empty: all
	only     unreplicated // unless nil, other changes are safe
	acksHold bool         // acknowledged writes are safe; other commands may have made or seen writes that were not
	dropped  bool         // a running controller drops the items, so that its clients can see them vanish
}

// concerns is covers, wherever the command was sent and whatever its outcome.
func (r risk) concerns(e history.Event) bool {
	return r.overlaps(e.Call, e.Return) && (r.only == nil || r.only.concerns(e))
}

func (r risk) covers(e history.Event) bool {
	here := r.node == "" || r.node == e.Node
	return here && r.concerns(e) && (!r.acksHold || !e.AcknowledgedWrite())
}

func (s *story) mayLose(e history.Event) bool {
	return slices.ContainsFunc(s.risks, func(r risk) bool { return r.covers(e) }) && history.Leaderless(s.levelOf(e.Op.Key))
}

// inEpisode reports whether a period has met a fault, or a change by the operator.
func (s *story) inEpisode(from, to int64) bool {
	return slices.ContainsFunc(s.past, func(w window) bool { return w.overlaps(from, to) })
}

// split is world.partition, and notes from when on the two sides execute no commands for each other.
func (s *story) split(side ...*machine) {
	s.partition(side...)
	for _, a := range side {
		s.separate(a, s.except(side...)...)
	}
}

func (s *story) separate(a *machine, others ...*machine) {
	s.judge.outages.strike(a)
	for _, b := range others {
		if _, already := s.apart[[2]string{a.name, b.name}]; !already {
			s.apart[[2]string{a.name, b.name}], s.apart[[2]string{b.name, a.name}] = s.load.now(), s.load.now()
		}
	}
}

// apartSince reports whether two controllers could not reach each other at the end of the faults, and since when.
func (s *story) apartSince(a, b string) (since int64, apart bool) {
	since = cmp.Or(s.apart[[2]string{a, b}], s.down[a], s.down[b])
	return since, since != 0 && a != b
}

// excuseEpisode notes what the episode that has just ended may have lost. An expulsion costs the writes that the expelled
// controller has executed: those of its clients, and those that peers have forwarded while they could reach it.
func (s *story) excuseEpisode() {
	episode := window{s.began - int64(history.ReplicationDelay), s.load.now()}
	s.past = append(s.past, episode)
	if s.crashed {
		s.risks = append(s.risks, risk{window: episode, only: s.unreplicatedIn(episode), acksHold: max(s.kills, 1) < s.plan.writeAcks})
	}
	for _, expelled := range s.expelled() {
		for _, m := range s.machines {
			r := risk{window: episode, node: m.name, dropped: true}
			if since, apart := s.apartSince(m.name, expelled); apart {
				r.to = since
			}
			s.risks = append(s.risks, r)
		}
	}
}

// mayMissLocked reports whether the judge has seen, during a command, that the value of its key was out of reach. A delete
// needs no value.
func (s *story) mayMissLocked(e history.Event) bool {
	during := func(at time.Time) bool { return window{e.Call, e.Return}.contains(s.load.clock(at)) }
	return e.Op.Kind != history.Delete && slices.ContainsFunc(s.judge.misses[e.Op.Key], during)
}

// evictionsLocked returns a delete of unknown outcome for each eviction with a cause of one of some sorted keys.
func (s *story) evictionsLocked(keys []string) (deletes history.History) {
	for i, e := range s.judge.evictions {
		if _, found := slices.BinarySearch(keys, e.key); found {
			op := history.Op{Kind: history.Delete, Key: e.key}
			deletes = append(deletes, history.Event{Client: 3<<20 + i, Session: 3<<20 + i, Op: op, Call: s.load.clock(e.proposed), Return: history.Forever})
		}
	}
	return deletes
}

// expelled returns the names of the controllers that were expelled in this episode.
func (s *story) expelled() (names []string) {
	expulsions := s.journal.takeExpulsions()
	for _, m := range s.machines {
		if slices.ContainsFunc(expulsions, func(e expulsion) bool {
			_, apart := s.apartSince(e.Node, m.name)
			return e.Name == m.name || (e.Name == "" && apart)
		}) {
			names = append(names, m.name)
		}
	}
	return names
}

// amend adds to a trial what its clients cannot know.
func (s *story) amend(t *history.Trial) {
	s.judge.mu.Lock()
	defer s.judge.mu.Unlock()
	evictions := s.evictionsLocked(t.History.Keys())
	t.Rules.MayLose = s.mayLose
	t.Expiry = history.ExpiryRules{Slack: history.ReplicationDelay, Excused: func(from, to int64) bool {
		return s.inEpisode(from, to) || slices.ContainsFunc(evictions, func(e history.Event) bool { return window{from, to}.contains(e.Call) })
	}}
	for i, e := range t.History {
		if e.Op.Kind == history.Set && strings.HasSuffix(e.Out.Value, outOfMemory) { // as in memcached, it removes the stale value
			t.History[i].Op = history.Op{Kind: history.Delete, Key: e.Op.Key}
		}
	}
	switch t.Workload.Name {
	case history.Expiring.Name:
		return
	case history.Bursts.Name:
		t.Connected = func(from, to int64) bool { return !s.inEpisode(from, to) }
		t.History = append(t.History, evictions...)
		return
	case history.UniqueSets.Name: // each key has one command
		evicted := evictions.Keys()
		t.Rules.MayLose = func(e history.Event) bool { return s.mayLose(e) || slices.Contains(evicted, e.Op.Key) }
	}
	if history.Leaderless(t.Level) {
		t.History = withoutAbsence(s.withDrops(t.History), s.mayMissLocked)
	}
	t.History = append(t.History, evictions...)
}

// withDrops adds a delete of unknown outcome for each item that an expelled controller may drop.
func (s *story) withDrops(h history.History) history.History {
	for i, e := range h {
		if e.Op.Kind != history.Get && slices.ContainsFunc(s.risks, func(r risk) bool { return r.dropped && r.covers(e) }) {
			drop := history.Op{Kind: history.Delete, Key: e.Op.Key}
			h = append(h, history.Event{Client: 2<<20 + i, Session: 2<<20 + i, Node: e.Node, Op: drop, Call: e.Call, Return: history.Forever})
		}
	}
	return h
}

// withoutAbsence removes from some events all that says that a key had no item. What remains must be correct for a
// cache that has all values.
func withoutAbsence(h history.History, excused func(history.Event) bool) history.History {
	h = slices.DeleteFunc(h, func(e history.Event) bool {
		needsItem := e.Out.Status == history.NotStored && e.Op.Kind != history.Add
		absent := e.Out.Status == history.Miss || e.Out.Status == history.NotFound || needsItem
		return absent && excused(e)
	})
	for i, e := range h {
		if e.Op.Kind == history.Add && e.Out.Status != history.NotStored && excused(e) {
			h[i].Op.Kind = history.Set
		}
	}
	return h
}
