package gossip

import (
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
)

// agreement is the coordinator's state of an agreement on a horizon.
type agreement struct {
	*promise
	step        byte
	answers     map[uint64]gcFrame // to that step
	gathers     bool               // the members must reconcile with this one
	todo        []uint64           // members that this one must still reconcile with
	moved       time.Duration      // when there was progress
	sentAt      time.Duration      // when the last frame was sent
	commitsSent int                // how often the commit was sent
}

// begin starts an agreement, if there are tombstones to collect and it can succeed.
func (c *collector) begin(now time.Duration) {
	k := c.k
	c.checkMembers(now)
	first := c.coordinator()
	st := k.replica.Stats()
	worth := st.Tombstones > 0 && (st.Tombstones*fewTombstones >= st.Items || now-c.lastRun >= gcRare*c.every)
	if first != k.id {
		if worth || len(c.expelled) > 0 {
			c.send(first, gcFrame{step: stepRequest, expelled: slices.Sorted(maps.Keys(c.expelled))})
		}
		return
	}
	worth, c.requested = worth || c.requested, false
	if !worth || !k.synced || c.behind || c.collecting() || c.promise != nil || k.skewed.Load() {
		return
	}
	f, why := c.proposal(now, st.Tombstones)
	if why != "" {
		c.wait(why, now)
		return
	}
	reply := c.prepare(k.id, &f, now)
	if reply.step == stepRefuse {
		c.wait(reply.why.String(), now)
		return
	}
	c.run = &agreement{promise: c.promise, step: stepPrepare, answers: make(map[uint64]gcFrame), moved: now, sentAt: now}
	c.toAll(f)
	c.answered(k.id, &reply, now)
}

// coordinator is the member with the lowest id among those that are alive and serve, as far
// as this member knows.
func (c *collector) coordinator() uint64 {
	for _, id := range c.k.order {
		if p := c.k.peers[id]; p != nil && p.alive && (p.lastDigest == 0 || p.ready || !p.neighbour) {
			return id
		} else if id == c.k.id {
			break
		}
	}
	return c.k.id
}

// proposal returns a horizon to agree on, or why none is possible.
func (c *collector) proposal(now time.Duration, dead int64) (f gcFrame, why string) {
	k := c.k
	party := c.known
	for _, id := range k.order {
		if p := k.peers[id]; id == k.id || p != nil && p.alive {
			if p != nil && p.lastDigest != 0 && p.neighbour && now-p.lastDigest > silentFor {
				return f, p.name + " is silent" // and joining members would wait in vain
			}
			continue
		}
		f.expelled = append(f.expelled, id)
		party ^= mix(id, 1)
	}
	n, here := len(k.order), len(k.order)-len(f.expelled)
	majority := 2*here > n || 2*here == n && !slices.Contains(f.expelled, k.order[0])
	for _, id := range f.expelled {
		p := k.peers[id]
		if p == nil {
			return f, "a member is not known here"
		}
		away := now - c.absent[id]
		switch {
		case c.expelled[id]:
		case majority && away >= c.maxAge:
		case dead > c.maxTombstones && away >= minAbsent:
			// Else tombstones would fill the memory.
		default:
			return f, p.name + " is away"
		}
	}
	age := 2 * k.maxSkew
	if !majority {
		age += minorityLag
	}
	f.step, f.base, f.participants = stepPrepare, k.replica.Collected(), party
	// With the node's bits in it, no two coordinators propose the same horizon.
	f.horizon = versionAt(k.clock.now()-age.Milliseconds()) | attune.Version(k.clock.node)
	if f.horizon <= f.base {
		return f, "nothing is old enough"
	}
	return f, ""
}

// toAll sends f to all members that take part.
func (c *collector) toAll(f gcFrame) {
	body := f.append(nil)
	for _, id := range c.run.members {
		if id != c.k.id {
			c.k.env.send(id, cluster.Control, frameGC, body)
		}
	}
}

// answered receives a member's response to the current step, this member's included.
func (c *collector) answered(from uint64, f *gcFrame, now time.Duration) {
	r := c.run
	if r == nil || r.horizon != f.horizon || !r.takesPart(from) || r.step == stepCommit {
		return
	}
	if f.step == stepRefuse {
		name := ""
		if p := c.k.peers[from]; p != nil {
			name = p.name
		}
		c.abort(name+": "+f.why.String(), now)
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
	case stepPrepare:
		c.fixed(now)
	case stepCover:
		for _, a := range r.answers {
			if a.rest != c.rest(r.promise) {
				return // they are asked again
			}
		}
		c.commit(now)
	}
}

// fixed continues when all members have given their promise.
func (c *collector) fixed(now time.Duration) {
	r := c.run
	own := r.answers[c.k.id]
	unsure, equal := false, true
	for _, id := range r.members {
		a := r.answers[id]
		if a.seq != 0 {
			r.seqs = append(r.seqs, dependency{id, a.seq})
		}
		unsure = unsure || a.unsure
		equal = equal && a.cell == own.cell && a.floor == own.floor
	}
	if unsure && !equal && !c.trusts {
		r.gathers = true
		for _, id := range r.members {
			if id != c.k.id {
				r.todo = append(r.todo, id)
			}
		}
	}
	r.step = 0
	c.gather(now)
}

// gather reconciles with the members in todo, one after the other, and then sends COVER.
func (c *collector) gather(now time.Duration) {
	r := c.run
	if len(r.todo) > 0 {
		if p := c.k.peers[r.todo[0]]; p != nil {
			c.pull(p, now, func(err error) {
				if c.run == r && err == nil {
					r.todo, r.moved = r.todo[1:], c.k.clock.mono()
				}
			})
		}
		if len(r.todo) > 0 {
			return
		}
	}
	r.step, r.sentAt = stepCover, now
	clear(r.answers)
	c.toAll(c.cover())
	r.asked = true
	c.answer(now)
}

func (c *collector) cover() gcFrame {
	return gcFrame{step: stepCover, horizon: c.run.horizon, gather: c.run.gathers, seqs: c.run.seqs}
}

func (c *collector) commit(now time.Duration) {
	r := c.run
	if c.promise != r.promise {
		return // drive aborts
	}
	c.adopt(now)
	r.step, r.commitsSent, r.sentAt = stepCommit, 1, now
	c.toAll(gcFrame{step: stepCommit, horizon: r.horizon})
}

// abort ends the agreement that this member coordinates.
func (c *collector) abort(why string, now time.Duration) {
	c.toAll(gcFrame{step: stepAbort, horizon: c.run.horizon})
	if c.promise == c.run.promise {
		c.release()
	}
	c.run, c.due = nil, now+c.interval()
	c.aborted++
	c.requested = true
	c.wait(why, now)
}

// wait notes why there is no agreement, and logs it if that lasts.
func (c *collector) wait(why string, now time.Duration) {
	c.waits = why
	if now-max(c.lastRun, c.warned) >= warnEvery {
		c.warned = now
		c.k.log.Warn("tombstones cannot be collected and take memory: a controller has not acknowledged them",
			zap.String("why", why), zap.Int64("remembered", c.k.replica.Stats().Tombstones))
	}
}

// drive sends the frames of the current step again, and aborts without progress.
func (c *collector) drive(now time.Duration) {
	r := c.run
	timeout := gcTimeout
	if r.gathers {
		timeout = pullTimeout
	}
	switch {
	case r.step == stepCommit:
		if now-r.sentAt < gcResendAfter {
			return
		}
		if r.commitsSent++; r.commitsSent > commits {
			c.run, c.due = nil, now+c.interval()
			return
		}
		r.sentAt = now
		c.toAll(gcFrame{step: stepCommit, horizon: r.horizon})
		return
	case c.promise != r.promise:
		c.abort("another agreement interfered", now)
		return
	case now-r.moved > timeout:
		c.abort("no answer", now)
		return
	}
	r.lastFrame = now
	if r.step == 0 {
		c.gather(now)
	}
	if now-r.sentAt < gcResendAfter {
		return
	}
	r.sentAt = now
	switch r.step {
	case stepCover:
		r.answered = false
		c.toAll(c.cover())
	default:
		// For members that have given their promise, it extends that.
		f := gcFrame{step: stepPrepare, horizon: r.horizon, base: c.k.replica.Collected(), participants: c.participants(r.promise), expelled: r.expelled}
		c.toAll(f)
	}
}

func (c *collector) participants(v *promise) (hash uint64) {
	for _, id := range v.members {
		hash ^= mix(id, 1)
	}
	return hash
}
