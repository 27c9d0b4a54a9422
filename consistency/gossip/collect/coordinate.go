package collect

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

// agreement is the coordinator's state of an agreement on a horizon.
type agreement struct {
	*promise
	step        byte
	answers     map[uint64]frame // the responses to the current step, by member
	gathers     bool             // the members must reconcile with this one
	todo        []uint64         // members that this one must still reconcile with
	moved       time.Duration    // when the agreement last made progress
	transferred uint64           // the last result of Syncer.Progress
	sentAt      time.Duration    // when the last frame was sent
	commitsSent int              // how often the commit was sent
}

// begin starts an agreement, if tombstones or a repair need one and it can succeed.
func (c *Collector) begin(now time.Duration) {
	c.CheckMembers(now)
	first := c.coordinator()
	st := c.state.Replica.Stats()
	worth := st.Tombstones > 0 && (st.Tombstones*fewTombstones >= st.Items || now-c.stats.LastRun >= gcRare*c.Every)
	worth = c.state.Replica.Missing.TakeWantsHorizon() || worth
	if first != c.state.ID {
		if worth && c.waives(now) {
			c.send(first, frame{step: StepWaive})
		}
		if worth || len(c.expelled) > 0 {
			c.send(first, frame{step: StepRequest, expelled: slices.Sorted(maps.Keys(c.expelled))})
		}
		return
	}
	worth, c.requested = worth || c.requested, false
	upToDate := c.state.Synced && !c.behind
	busy := c.collecting() || c.promise != nil
	if !worth || !upToDate || busy || c.state.Clock.Skewed() {
		return
	}
	f, why := c.proposal(now)
	if why != "" {
		c.noteBlocked(why, now)
		return
	}
	reply := c.prepare(c.state.ID, &f, now)
	if reply.step == StepRefuse {
		c.noteBlocked(reply.why.String(), now)
		return
	}
	c.run = &agreement{promise: c.promise, step: StepPrepare, answers: make(map[uint64]frame), moved: now, sentAt: now}
	if c.waives(now) {
		c.toAll(frame{step: StepWaive})
	}
	c.toAll(f)
	c.answered(c.state.ID, &reply, now)
}

// coordinator is the member with the lowest id among those that are alive and serve, as far
// as this member knows.
func (c *Collector) coordinator() uint64 {
	for _, id := range c.peers.Order {
		if p := c.peers.ByID[id]; p != nil && p.Alive {
			knownUnready := p.Neighbour && p.LastDigest != 0 && !p.Ready
			if !knownUnready {
				return id
			}
		}
		if id == c.state.ID {
			break
		}
	}
	return c.state.ID
}

// proposal returns a horizon to agree on, or why none is possible.
func (c *Collector) proposal(now time.Duration) (f frame, why string) {
	if c.Isolated {
		return f, "the disk takes no writes"
	}
	party := c.known
	for _, id := range c.peers.Order {
		if p := c.peers.ByID[id]; id == c.state.ID || (p != nil && p.Alive) {
			if p != nil && p.LastDigest != 0 && p.Neighbour && now-p.LastDigest > silentFor {
				return f, p.Name + " is silent" // it would not respond, and joining members would wait in vain
			}
			continue
		}
		f.expelled = append(f.expelled, id)
		party ^= wire.Mix(id, 1)
	}
	upTo := c.state.Clock.Now()
	if c.Sharded {
		if !c.presence.majority {
			return f, "the map of shards is not confirmed by a quorum"
		}
		upTo = min(upTo, c.Confirmed)
	}
	for _, id := range f.expelled {
		p := c.peers.ByID[id]
		if p == nil {
			return f, "a member is not known here"
		}
		if !c.mayExpel(now-c.absent[id], c.expelled[id]) {
			return f, p.Name + " is away"
		}
		if c.mayLackAllOf(id) && c.canWait() {
			return f, p.Name + " is away, and may have the only copy of older items"
		}
	}
	if why := cmp.Or(c.waitsForUnlisted(now), c.waitsForStopped(now)); why != "" {
		return f, why
	}
	horizon := upTo - c.usualAge().Milliseconds()
	if len(f.expelled) == 0 && c.unlisted() == 0 && c.wantsRecentHorizon(now) {
		horizon = max(horizon, min(upTo, c.slowestClock()))
	}
	f.step, f.base, f.participants = StepPrepare, c.state.Replica.Index.Collected(), party
	// With the node's bits in it, no two coordinators propose the same horizon.
	f.horizon = hlc.VersionAt(horizon) | attune.Version(c.state.Clock.Node)
	if f.horizon <= f.base {
		return f, "nothing is old enough"
	}
	return f, ""
}

// usualAge is how old a horizon is without pressure.
func (c *Collector) usualAge() time.Duration { return 2 * c.state.MaxSkew }

// toAll sends f to all members that take part.
func (c *Collector) toAll(f frame) {
	body := f.append(nil)
	for _, id := range c.run.members {
		if id != c.state.ID {
			c.net.Send(id, cluster.Control, wire.FrameGC, body)
		}
	}
}

// answered receives a member's response to the current step, this member's included.
func (c *Collector) answered(from uint64, f *frame, now time.Duration) {
	r := c.run
	if r == nil || r.horizon != f.horizon || !r.takesPart(from) || r.step == StepCommit {
		return
	}
	if f.step == StepRefuse {
		if f.why == refuseClock {
			c.horizonRefused(now)
		}
		c.abort(c.peers.Name(from)+": "+f.why.String(), now)
		return
	}
	if f.step != r.step+1 {
		return
	}
	if _, again := r.answers[from]; !again {
		r.moved = now
	}
	r.answers[from] = *f
	if len(r.answers) < len(r.members) {
		return
	}
	switch r.step {
	case StepPrepare:
		c.onAllPromised(now)
	case StepCover:
		for _, a := range r.answers {
			if a.rest != c.restHash(r.promise) {
				return // drive sends COVER again
			}
		}
		c.commit(now)
	}
}

// onAllPromised continues the agreement when all members have given their promise.
func (c *Collector) onAllPromised(now time.Duration) {
	r := c.run
	own := r.answers[c.state.ID]
	unsure, equal := false, true
	for _, id := range r.members {
		a := r.answers[id]
		if a.seq != 0 {
			r.seqs = append(r.seqs, wire.Dependency{Origin: id, Seq: a.seq})
		}
		unsure = unsure || a.unsure
		equal = equal && a.cell == own.cell && a.floor == own.floor
	}
	if unsure && !equal && !c.Faults.NoGathering {
		r.gathers = true
		for _, id := range r.members {
			if id != c.state.ID {
				r.todo = append(r.todo, id)
			}
		}
	}
	r.step = stepGather
	c.gather(now)
}

// gather reconciles with the members in todo, one after the other, and then sends COVER.
func (c *Collector) gather(now time.Duration) {
	r := c.run
	if len(r.todo) > 0 {
		if p := c.peers.ByID[r.todo[0]]; p != nil {
			c.pull(p, now, func(err error) {
				if c.run == r && err == nil {
					r.todo, r.moved = r.todo[1:], c.state.Clock.Mono()
				}
			})
		}
		if len(r.todo) > 0 {
			return
		}
	}
	r.step, r.sentAt = StepCover, now
	clear(r.answers)
	c.toAll(c.cover())
	r.asked = true
	c.answer(now)
}

func (c *Collector) cover() frame {
	return frame{step: StepCover, horizon: c.run.horizon, gather: c.run.gathers, seqs: c.run.seqs}
}

func (c *Collector) commit(now time.Duration) {
	r := c.run
	if c.promise != r.promise {
		return // the next call of drive aborts the agreement
	}
	c.adopt(now)
	r.step, r.commitsSent, r.sentAt = StepCommit, 1, now
	c.toAll(frame{step: StepCommit, horizon: r.horizon})
}

// abort ends the agreement that this member coordinates.
func (c *Collector) abort(why string, now time.Duration) {
	c.toAll(frame{step: StepAbort, horizon: c.run.horizon})
	if c.promise == c.run.promise {
		c.release()
	}
	c.run, c.due = nil, now+c.interval()
	c.stats.Aborted++
	c.requested = true
	c.noteBlocked(why, now)
}

// noteBlocked records why there is no agreement, and logs the reason if that lasts for warnEvery.
func (c *Collector) noteBlocked(why string, now time.Duration) {
	c.stats.Waits = why
	if now-max(c.stats.LastRun, c.warned) >= warnEvery {
		c.warned = now
		c.state.Log.Warn("tombstones cannot be collected and take memory: a controller has not acknowledged them",
			zap.String("why", why), zap.Int64("remembered", c.state.Replica.Stats().Tombstones))
	}
}

// drive sends the frames of the current step again, and aborts an agreement that cannot go on.
func (c *Collector) drive(now time.Duration) {
	r := c.run
	timeout := gcTimeout
	if r.gathers {
		timeout = gatherTimeout
		if n := c.syncer.Progress(); n != r.transferred {
			r.transferred, r.moved = n, now
		}
	}
	switch {
	case r.step == StepCommit:
		if now-r.sentAt < gcResendAfter {
			return
		}
		r.commitsSent++
		if r.commitsSent > commits {
			c.run, c.due = nil, now+c.interval()
			return
		}
		r.sentAt = now
		c.toAll(frame{step: StepCommit, horizon: r.horizon})
		return
	case c.promise != r.promise:
		c.abort("another agreement interfered", now)
		return
	case c.membersChanged():
		c.abort("the members have changed", now)
		return
	case now-r.moved > timeout:
		c.abort("no answer", now)
		return
	}
	r.lastFrame = now
	if r.step == stepGather {
		c.gather(now)
	}
	if now-r.sentAt < gcResendAfter {
		return
	}
	r.sentAt = now
	switch r.step {
	case StepCover:
		r.answered = false
		c.toAll(c.cover())
	default:
		// A repeated PREPARE also extends the promises that members have already given.
		f := frame{step: StepPrepare, horizon: r.horizon, base: c.state.Replica.Index.Collected(), participants: c.participants(r.promise), expelled: r.expelled}
		c.toAll(f)
	}
}

// membersChanged reports whether the live members differ from the members of the agreement. An agreement cannot
// finish without all of its members, and while it lasts the changes of a new member are rejected.
func (c *Collector) membersChanged() bool {
	isLeftOut := func(id uint64) bool { return !c.gone(id) && !c.run.takesPart(id) }
	return slices.ContainsFunc(c.run.members, c.gone) || slices.ContainsFunc(c.peers.Order, isLeftOut)
}

// participants returns a hash of the members that take part in the agreement.
func (c *Collector) participants(v *promise) (hash uint64) {
	for _, id := range v.members {
		hash ^= wire.Mix(id, 1)
	}
	return hash
}
