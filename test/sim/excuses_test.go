package sim

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/attunekv/attune/lab/history"
)

// This file has what the faults of a seed may cost by the rules of the level. The checkers object to any other loss.

// window is a period, by the clock of the load.
type window struct{ from, to int64 }

func (w window) overlaps(from, to int64) bool { return to >= w.from && from <= w.to }

func (w window) contains(at int64) bool { return w.overlaps(at, at) }

func (w window) length() time.Duration { return time.Duration(max(w.to-w.from, 0)) }

// risk is a fault that may cost writes at causal and eventual.
type risk struct {
	window                // of the commands that may have made or seen these
	only     unreplicated // other changes are safe
	lostAt   int64        // until then all are safe
	acksHold bool         // acknowledged writes are safe; other commands may have made or seen writes that were not
	dropped  bool         // a running controller drops the items, so that its clients can see them vanish
}

func (r risk) covers(e history.Event) bool {
	safe := r.acksHold && e.AcknowledgedWrite()
	return !safe && r.overlaps(e.Call, e.Return) && r.only.concerns(e)
}

// lostAt is [history.Trial.LostAt].
func (s *story) lostAt(e history.Event) int64 {
	first := int64(history.Forever)
	for _, r := range s.risks {
		if r.covers(e) && history.Leaderless(s.levelOf(e.Op.Key)) {
			first = min(first, r.lostAt)
		}
	}
	return first
}

func (s *story) mayLose(e history.Event) bool { return s.lostAt(e) != history.Forever }

// commands returns those of all workloads.
func (s *story) commands() (all history.History) {
	for _, r := range s.load.recorders {
		all = append(all, r.History()...)
	}
	return all
}

// inEpisode reports whether a period has met a fault, or a change by the operator.
func (s *story) inEpisode(from, to int64) bool {
	return slices.ContainsFunc(s.past, func(w window) bool { return w.overlaps(from, to) })
}

// ownersSettle is how long after a fault a key may still have two owners. A probe that the fault has dropped (0.5 s) starts
// a suspicion (up to 3 s), which may declare a live controller failed. That controller must then refute it.
const ownersSettle = 4 * time.Second

// noteEndOfFaults is called when the last fault of an episode has ended.
func (s *story) noteEndOfFaults() {
	now := s.load.now()
	s.unsettled = append(s.unsettled, window{now, now + int64(ownersSettle)})
}

// mayHaveTwoOwners reports whether a period overlaps an episode, or the ownersSettle after its faults.
func (s *story) mayHaveTwoOwners(from, to int64) bool {
	return s.inEpisode(from, to) || slices.ContainsFunc(s.unsettled, func(w window) bool { return w.overlaps(from, to) })
}

// unnoticedReturn is the time from the clean shutdown of a controller until it has met a peer from which it was cut off.
// The peer takes it for stopped throughout, although it may have restarted.
type unnoticedReturn struct {
	window
	stopped, peer string
}

// cleanStop is the end by SIGTERM of a controller.
type cleanStop struct {
	machine *machine
	at      int64
	hidden  map[string]int64 // by peer: when the controller first ran again while it was cut off from that peer
}

// start is world.start, and notes the restarts behind a cut.
func (s *story) start(machines ...*machine) {
	s.world.start(machines...)
	s.noteHiddenRuns()
}

// noteHiddenRuns is called when a controller has started, or a separation has begun.
func (s *story) noteHiddenRuns() {
	now := s.load.now()
	for _, stop := range s.stopped {
		for _, peer := range s.machines {
			if stop.machine.process != nil && s.separatedThroughout(stop.machine.name, peer.name, now, history.Forever) {
				stop.hidden[peer.name] = cmp.Or(stop.hidden[peer.name], now)
			}
		}
	}
}

// noteUnnoticedReturns is called when the cluster is healthy after an episode. If a controller was shut down in that episode,
// and then ran behind a cut, it waits until the controllers have met.
func (s *story) noteUnnoticedReturns() {
	for _, stop := range s.stopped {
		for _, peer := range s.machines {
			hiddenAt, hidden := stop.hidden[peer.name]
			if !hidden {
				continue
			}
			s.awaitMembers()
			r := unnoticedReturn{window{stop.at, s.load.now()}, stop.machine.name, peer.name}
			if met, found := s.journal.firstMeeting(r.peer, r.stopped, s.load.recorders[0].Time(r.from)); found {
				r.to = s.load.clock(met)
			}
			if hiddenAt < r.to {
				s.unnoticed = append(s.unnoticed, r)
			}
		}
	}
}

// unnoticedUntil is [history.Trial.UnnoticedUntil].
func (s *story) unnoticedUntil(e history.Event) map[string]int64 {
	until := make(map[string]int64)
	for _, r := range s.unnoticed {
		if r.stopped == e.Node && r.contains(e.Return) {
			until[r.peer] = max(until[r.peer], r.to)
		}
	}
	return until
}

// doneBy is [history.Rules.DoneBy]. A controller that is frozen may read a command as late as the end of the episode.
func (s *story) doneBy(e history.Event) int64 {
	read := e.Call
	for _, episode := range s.past {
		if episode.contains(e.Call) {
			read = max(read, episode.to)
		}
	}
	return read + int64(lateAfter)
}

// split is world.partition, and notes from when on the two sides execute no commands for each other.
func (s *story) split(side ...*machine) {
	s.partition(side...)
	for _, a := range side {
		s.separate(a, s.except(side...)...)
	}
}

// separation is a period in which two controllers cannot reach each other, not even through a peer. So a broken link is none.
// While it lasts, it ends at [history.Forever].
type separation struct {
	window
	a, b   string
	paused bool // the cause is a pause of a, which ends with its process
}

// separate notes a cut between a machine and all those of the other side.
func (s *story) separate(a *machine, others ...*machine) { s.noteSeparation(a, others, false) }

// pause is world.freeze, and notes the separation.
func (s *story) pause(m *machine) {
	s.freeze(m)
	s.noteSeparation(m, s.except(m), true)
}

func (s *story) noteSeparation(a *machine, others []*machine, paused bool) {
	s.judge.outages.strike(a)
	for _, b := range others {
		s.separations = append(s.separations, separation{window{s.load.now(), history.Forever}, a.name, b.name, paused})
		if _, already := s.apart[[2]string{a.name, b.name}]; !already {
			s.apart[[2]string{a.name, b.name}], s.apart[[2]string{b.name, a.name}] = s.load.now(), s.load.now()
		}
	}
	s.noteHiddenRuns()
}

// heal is world.heal, and ends all separations.
func (s *story) heal() {
	s.world.heal()
	s.endSeparations(func(separation) bool { return true })
}

// endPause is called when a controller is killed or stopped.
func (s *story) endPause(m *machine) {
	s.endSeparations(func(x separation) bool { return x.paused && x.a == m.name })
}

func (s *story) endSeparations(selected func(separation) bool) {
	for i, x := range s.separations {
		if selected(x) {
			s.separations[i].to = min(x.to, s.load.now())
		}
	}
}

// separatedThroughout reports whether one separation of two controllers covers a whole period.
func (s *story) separatedThroughout(a, b string, from, to int64) bool {
	return slices.ContainsFunc(s.separations, func(x separation) bool {
		samePair := (x.a == a && x.b == b) || (x.a == b && x.b == a)
		return samePair && x.contains(from) && x.contains(to)
	})
}

// wereApart reports whether two controllers could not reach each other at the end of the faults.
func (s *story) wereApart(a, b string) bool {
	return a != b && cmp.Or(s.apart[[2]string{a, b}], s.down[a], s.down[b]) != 0
}

// episodeSoFar includes the time before the episode whose writes may still have been on their way.
func (s *story) episodeSoFar() window {
	return window{s.began - int64(history.ReplicationDelay), s.load.now()}
}

// excuseUnsaved notes what controllers with data-dir, which have just been killed, may not have had on disk.
func (s *story) excuseUnsaved(killed []*machine) {
	now := s.load.now()
	unsaved := window{cmp.Or(s.hung, now) - int64(history.ReplicationDelay), now}
	survives := func(h *holder) bool { return !slices.Contains(killed, h.machine) }
	s.risks = append(s.risks, risk{window: unsaved, only: s.unreplicatedIn(unsaved, survives), lostAt: now, acksHold: true})
}

// excuseEpisode notes what the crashes without data-dir and the expulsions of the episode that has just ended may have lost.
func (s *story) excuseEpisode() {
	episode, failed := s.episodeSoFar(), 0
	if s.crashed != 0 {
		failed = max(s.kills, 1)
		only := s.unreplicatedIn(episode, (*holder).runsLocked)
		s.risks = append(s.risks, risk{window: episode, only: only, lostAt: s.crashed, acksHold: failed < s.plan.writeAcks})
	}
	if expulsions := s.journal.takeExpulsions(); len(expulsions) > 0 {
		expelled := s.expelledBy(expulsions)
		survives := func(h *holder) bool { return h.runsLocked() && !slices.Contains(expelled, h.machine) }
		s.risks = append(s.risks, risk{
			window: episode, only: s.lostByExpulsionIn(episode, survives), lostAt: s.load.clock(expulsions[0].at),
			acksHold: failed+len(expelled) < s.plan.writeAcks, dropped: true,
		})
	}
}

func (s *story) expelledBy(expulsions []expulsion) (expelled []*machine) {
	for _, m := range s.machines {
		names := func(e expulsion) bool { return e.Name == m.name || (e.Name == "" && s.wereApart(e.Node, m.name)) }
		if slices.ContainsFunc(expulsions, names) {
			expelled = append(expelled, m)
		}
	}
	return expelled
}

// mayMissLocked reports whether the judge has seen, during a command, that the value of its key was out of reach. A delete
// needs no value.
func (s *story) mayMissLocked(e history.Event) bool {
	during := func(at time.Time) bool { return window{e.Call, e.Return}.contains(s.load.clock(at)) }
	return e.Op.Kind != history.Delete && slices.ContainsFunc(s.judge.misses[e.Op.Key], during)
}

// foundNoRoom reports whether e is a set that a full cache has rejected. As in memcached, it removes the stale value.
func foundNoRoom(e history.Event) bool {
	return e.Op.Kind == history.Set && strings.HasSuffix(e.Out.Value, outOfMemory)
}

// evictionsLocked returns the removals of the items of a trial that had a cause.
func (s *story) evictionsLocked(t *history.Trial) (all history.History) {
	keys := t.History.Keys()
	add := func(key string, version uint64, at int64) {
		if _, found := slices.BinarySearch(keys, key); found {
			all = append(all, history.Eviction(3<<20+len(all), key, version, at))
		}
	}
	for _, e := range s.judge.evictions {
		add(e.key, uint64(e.version), s.load.clock(e.proposed))
	}
	for _, e := range s.judge.rejections {
		at := s.load.clock(e.proposed)
		causes := func(set history.Event) bool {
			return set.Op.Key == e.key && foundNoRoom(set) && window{set.Call, set.Call + int64(clientTimeout)}.contains(at)
		}
		if slices.ContainsFunc(t.History, causes) {
			add(e.key, uint64(e.version), at)
		}
	}
	for _, r := range s.risks {
		if !r.dropped || !history.Leaderless(t.Level) {
			continue
		}
		for _, key := range keys {
			for _, c := range r.only[key] {
				add(key, c.version, max(c.at, r.lostAt))
			}
		}
	}
	return all
}

// amend adds to a trial what its clients cannot know.
func (s *story) amend(t *history.Trial) {
	s.judge.mu.Lock()
	defer s.judge.mu.Unlock()
	evictions := s.evictionsLocked(t)
	t.Rules.MayLose = s.mayLose
	t.LostAt = s.lostAt
	t.UnnoticedUntil = s.unnoticedUntil
	t.Expiry.Slack = history.ReplicationDelay
	t.History = slices.DeleteFunc(t.History, foundNoRoom)
	switch {
	case t.Workload.Name == history.Bursts.Name:
		missed := slices.DeleteFunc(slices.Clone(t.History), func(e history.Event) bool { return !s.mayMissLocked(e) })
		t.Rules.Connected = func(key string, from, to int64) bool {
			inBurst := func(e history.Event) bool { return e.Op.Key == key && window{from, to}.contains(e.Call) }
			return !s.mayHaveTwoOwners(from, to) && !slices.ContainsFunc(missed, inBurst)
		}
	case t.Workload.Name == history.Expiring.Name && history.Leaderless(t.Level):
		t.Expiry.Excused = s.mayBeAbsent
	case t.Workload.Name == history.Expiring.Name:
		commands := s.commands()
		t.Expiry.Excused = func(write, e history.Event) bool { return s.mayOutlive(write, e, commands) }
	case history.Leaderless(t.Level):
		t.Rules.Connected = func(_ string, from, to int64) bool { return !s.inEpisode(from, to) }
		t.Rules.DoneBy = s.doneBy
		t.History = withoutAbsence(t.History, s.mayMissLocked)
	}
	t.History = append(t.History, evictions...)
}

// mayBeAbsent is [history.ExpiryRules.Excused] at causal and eventual.
func (s *story) mayBeAbsent(write, e history.Event) bool {
	s.judge.mu.Lock()
	defer s.judge.mu.Unlock()
	return e.Out.Status != history.Hit && (s.lostAt(write) <= e.Return || s.mayMissLocked(e))
}

// steadyWrites is the longest time between two writes that shows a quorum throughout.
const steadyWrites = 500 * time.Millisecond

// mayOutlive is [history.ExpiryRules.Excused] at linearizable and sequential, where an entry that a fault has delayed
// may set the clock of a replica back.
func (s *story) mayOutlive(write, read history.Event, commands history.History) bool {
	longest := time.Duration(write.Op.TTL)*time.Second + history.ReplicationDelay
	mayHaveItem := func(node string) bool { return s.ageAt(node, write, read, commands) <= longest }
	return read.Out.Status == history.Hit && slices.ContainsFunc(s.mayAnswer(read), mayHaveItem)
}

// mayAnswer returns the controllers whose quorum decides how late an item expires for a read. That is the reader's
// controller. If this has no replica at sequential, it forwards the read, and any holder that it can reach may answer
// without a quorum.
func (s *story) mayAnswer(read history.Event) []string {
	if s.levelOf(read.Op.Key) != sequential.String() {
		return []string{read.Node}
	}
	clock := s.load.recorders[0]
	holders := s.judge.controllersOf(read.Op.Key, clock.Time(read.Call), clock.Time(read.Return))
	if slices.Contains(holders, read.Node) {
		return []string{read.Node}
	}
	outOfReach := func(holder string) bool { return s.separatedThroughout(read.Node, holder, read.Call, read.Return) }
	return append(slices.DeleteFunc(holders, outOfReach), read.Node)
}

// ageAt returns the time from a write to a read, less the time for which a controller may have had no quorum. In an
// episode, only that time counts in which the controller has steadily acknowledged writes of the shard.
func (s *story) ageAt(node string, write, read history.Event, commands history.History) (age time.Duration) {
	group, _, _ := strings.Cut(read.Op.Key, "}")
	times := []int64{write.Return, read.Call}
	for _, e := range commands {
		sameShard := !s.sharded() || strings.HasPrefix(e.Op.Key, group)
		between := write.Return < e.Call && e.Return < read.Call
		if sameShard && between && e.Node == node && e.AcknowledgedWrite() {
			times = append(times, e.Return)
		}
	}
	slices.Sort(times)
	for i, to := range times[1:] {
		gap := window{times[i], to}
		age += gap.length()
		if gap.length() <= steadyWrites {
			continue
		}
		for _, episode := range s.past {
			age -= window{max(gap.from, episode.from), min(gap.to, episode.to)}.length()
		}
	}
	return age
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
