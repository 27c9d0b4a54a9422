package gossip

import (
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/replica"
)

// Tombstones prevent a deleted item from coming back from a member that has not seen its
// deletion yet. Once all members have seen it, the tombstone can be collected. For that all
// members agree on a version, the horizon, and from then on
//
//   - drop tombstones and dead items with a version up to the horizon, and
//   - reject changes with such a version to a key that they do not have, as it was deleted
//     (see replica.SetCollected).
//
// That is correct if every member has every change up to the horizon when the first one drops
// something. The coordinator, the live member with the lowest id, ensures it:
//
//	PREPARE  Each member advances its clock beyond the horizon, so that it issues no
//	         version below it any more, and responds with the number of its newest update:
//	         all of its updates below the horizon are among those. This is its promise. While
//	         it holds, the member accepts no changes from members that take no part (bars).
//	gather   A member that left the cluster may have sent updates to some members only.
//	         Version vectors do not show that, as updates that arrived out of order, or in
//	         an interrupted reconciliation, are not covered by them. So, unless all members
//	         hold the same data, the coordinator reconciles with each member, and then each
//	         member with the coordinator.
//	COVER    Each member responds when it has all updates of all members. The vectors must
//	         be equal for members that left.
//	COMMIT   Sent to all members. One that misses it learns the horizon by a digest.
//
// Whatever frames are lost, no member drops anything that another one lacks: a horizon that one
// member uses was covered by all. A member without a promise for it, because it was absent, or
// because its promise had just ended, may have missed changes that were dropped. Before it takes
// part again it must reconcile with a member that uses the horizon; items of its own below
// the horizon that the other does not have are deleted.
//
// An absent member prevents further agreements until it is expelled. When it returns it must
// reconcile in the same way.
const (
	// gcEvery is the time from one agreement to the next, in a cluster of up to gcMembers.
	// In larger ones it grows with the size, as the traffic of each grows by its square.
	gcEvery   = 5 * time.Second
	gcMembers = 16
	// gcRare: with few tombstones, only one in gcRare intervals is used.
	gcRare            = 12
	fewTombstones     = 64 // few is less than one in this many entries
	checkMembersEvery = time.Second
	// gcResendAfter is the time after which the frame of a step is sent again.
	gcResendAfter = 500 * time.Millisecond
	// gcTimeout is how long the coordinator waits without progress, and promiseFor how long a
	// member keeps its promise without a frame from the coordinator.
	gcTimeout   = 5 * time.Second
	promiseFor  = 10 * time.Second
	silentFor   = 3 * time.Second
	pullAgain   = 500 * time.Millisecond
	pullTimeout = time.Minute // a reconciliation that takes longer has failed
	commits     = 3           // how often the commit is sent
	// warnEvery is how often the log reports why tombstones are not collected.
	warnEvery = 10 * time.Minute

	// maxAbsent is how long tombstones are kept for an absent member, and maxTombstones how many
	// are kept for one that has been absent for at least minAbsent.
	maxAbsent     = 24 * time.Hour
	maxTombstones = 1_000_000
	minAbsent     = 30 * time.Second
	// minorityLag is how much older the horizon of a minority is: if both parts of a
	// partitioned cluster expelled each other, the newer horizon wins.
	minorityLag = time.Minute
	// passTicks is how many ticks a pass over the index takes, if it drops fewer than
	// passDrops entries in each, and minPassEntries the least number of entries to visit in one.
	passTicks      = 128
	minPassEntries = 4096
	passDrops      = 2 * minPassEntries
	// resweepEvery is how often a difference between members makes for another pass.
	resweepEvery = 10 * time.Second
)

// collector is a member's part in tombstone collection. It is guarded by core.mu.
type collector struct {
	k             *core
	sync          func(*peer, func(error)) // that of the reconciler
	every         time.Duration            // see gcEvery
	maxAge        time.Duration            // see maxAbsent
	maxTombstones int64

	checked time.Duration
	known   uint64                   // a hash of all members
	absent  map[uint64]time.Duration // since when, as observed here
	// expelled members are absent, and tombstones are not kept for them.
	expelled map[uint64]bool
	// covered is how many updates of an origin that takes no part all members have.
	covered map[uint64]uint64
	unsure  bool // the membership changed since the last agreement

	promise *promise   // nil: none
	run     *agreement // coordinated by this member; nil: none
	due     time.Duration
	// requested: another member has tombstones.
	requested bool

	horizon attune.Version // of the pass
	passing bool
	slice   int
	swept   time.Duration // when the last pass ended

	behind  bool // peers collected tombstones without this member: it must reconcile
	pulling uint64
	pulls   uint64
	pulled  time.Duration // when the reconciliation began, or is to be tried again

	gcCounters

	// Faults that tests inject, to see that they are found.
	hasty   bool // does not wait for members to have all changes
	trusts  bool // assumes that members which left had sent all members everything
	forgets bool // keeps no horizon, and does not reconcile after an absence
}

// gcCounters are metrics.
type gcCounters struct {
	runs, aborted, expulsions uint64
	collected                 uint64 // tombstones
	lastRun                   time.Duration
	waits                     string // why the last agreement failed; "": it did not
	warned                    time.Duration
}

// promise is a member's commitment to a coordinator: see PREPARE above.
type promise struct {
	coordinator uint64
	horizon     attune.Version
	members     []uint64 // that take part, ascending
	expelled    []uint64
	seq         uint64 // of this member's newest update when it was given
	unsure      bool
	lastFrame   time.Duration
	asked       bool // whether it has all updates in seqs
	seqs        []dependency
	gather      bool // it must reconcile with the coordinator first
	answered    bool
}

func (c *collector) init(k *core) {
	*c = collector{
		k: k, sync: k.rec.sync, every: gcEvery, maxAge: maxAbsent, maxTombstones: maxTombstones,
		absent: make(map[uint64]time.Duration), expelled: make(map[uint64]bool), covered: make(map[uint64]uint64),
	}
}

// sameHorizon reports whether p and this member have dropped the same tombstones, so
// that a difference between their sketches is one of data.
func (c *collector) sameHorizon(p *peer) bool {
	return !c.passing && !c.behind && p.horizon == c.k.replica.Collected()
}

// collecting reports whether a pass is dropping tombstones. A member that reconciled with this
// one meanwhile would keep items which the dropped ones had deleted.
func (c *collector) collecting() bool { return c.passing || c.horizon != c.k.replica.Collected() }

// lagging reports whether peers collected tombstones that this member has not seen. Until it
// has reconciled it may have items which are deleted everywhere else.
func (c *collector) lagging() bool { return c.behind }

// bars reports whether changes from a member must be rejected now.
func (c *collector) bars(id uint64) bool { return c.promise != nil && !c.promise.takesPart(id) }

// drops reports whether a frame of a member must be dropped: one that takes no part may send
// requests, and no changes.
func (c *collector) drops(from uint64, kind byte) bool {
	asks := kind == frameCells || kind == frameWant || kind == frameFull
	// A digest changes no data, and a member without digests is sent nothing.
	asks = asks || kind == frameDigest
	return !asks && c.bars(from)
}

func (v *promise) takesPart(id uint64) bool {
	_, ok := slices.BinarySearch(v.members, id)
	return ok
}

// tick is called about every digestEvery.
func (c *collector) tick(now time.Duration) {
	if now-c.checked >= checkMembersEvery {
		c.checkMembers(now)
	}
	c.pass(now)
	if c.behind {
		c.catchUp(now)
	}
	if v := c.promise; v != nil && (now-v.lastFrame > promiseFor || c.gone(v.coordinator)) {
		c.release()
	}
	c.answer(now)
	switch {
	case c.run != nil:
		c.drive(now)
	case now >= c.due:
		c.due = now + c.interval()
		c.begin(now)
	}
}

// gone reports whether a coordinator is absent, so that its agreement will not end.
func (c *collector) gone(id uint64) bool {
	p := c.k.peers[id]
	return id != c.k.id && (p == nil || !p.alive)
}

func (c *collector) interval() time.Duration {
	return c.every * time.Duration(max(len(c.k.order)/gcMembers, 1))
}

// checkMembers notes membership changes, and which members are absent.
func (c *collector) checkMembers(now time.Duration) {
	c.checked = now
	known := uint64(0)
	for _, id := range c.k.order {
		known ^= mix(id, 1)
		p := c.k.peers[id]
		switch {
		case p == nil: // this one
		case p.alive:
			delete(c.absent, id)
			if c.expelled[id] {
				delete(c.expelled, id)
				c.unsure = true
				c.k.log.Info("an expelled controller is back: items whose tombstones were collected meanwhile are dropped", zap.String("name", p.name))
			}
		default:
			if _, ok := c.absent[id]; !ok {
				c.absent[id] = now
			}
		}
	}
	if known == c.known {
		return
	}
	c.known, c.unsure = known, true
	maps.DeleteFunc(c.absent, func(id uint64, _ time.Duration) bool { return c.k.peers[id] == nil })
	maps.DeleteFunc(c.expelled, func(id uint64, _ bool) bool { return c.k.peers[id] == nil })
}

// onDigest is called after each digest of p.
func (c *collector) onDigest(p *peer, now time.Duration) {
	k := c.k
	c.unsure = c.unsure || c.expelled[p.id]
	switch own := k.replica.Collected(); {
	case p.horizon > own:
		c.committed(p.horizon, now)
	case own != 0 && c.sameHorizon(p) && p.reportedHash == k.hash && p.floor == k.replica.Floor() && p.cell != k.sketch.Total():
		// It may be an item that was deleted after the pass had visited it.
		if now-c.swept >= resweepEvery {
			c.resweep()
		}
	}
}

// committed is called when other members use a horizon that this one does not.
func (c *collector) committed(horizon attune.Version, now time.Duration) {
	// In any case: a write with a version below it could be lost.
	c.k.clock.observe(horizon)
	switch {
	case c.promise != nil && c.promise.horizon == horizon && c.promise.answered:
		c.adopt(now)
	case !c.forgets:
		c.behind = true
	}
}

// pass drops tombstones up to the horizon, a share of the index in each tick.
func (c *collector) pass(now time.Duration) {
	k := c.k
	if horizon := k.replica.Collected(); horizon != c.horizon {
		// By an agreement, or by a reconciliation.
		c.horizon, c.passing = horizon, true
		if c.promise != nil && c.promise.horizon <= horizon {
			c.release()
		}
		st := k.replica.Stats()
		c.slice = max(int(st.Items+st.Tombstones)/passTicks, minPassEntries)
	}
	if !c.passing {
		return
	}
	for n, enough := 0, c.collected+passDrops; c.passing && n < c.slice && c.collected < enough; n += minPassEntries {
		c.passing = !k.replica.Collect(c.horizon, minPassEntries, func(h attune.KeyHash, was replica.Mark) {
			k.sketched(h, was, 0)
			c.collected++
		})
	}
	if !c.passing {
		c.swept = now
	}
}

// resweep begins another pass with the same horizon.
func (c *collector) resweep() {
	if c.horizon != 0 && !c.passing {
		c.k.replica.Collect(0, 0, nil) // ends the last pass, as this is another horizon
		c.passing = true
	}
}

// catchUp reconciles with a member that has a newer horizon.
func (c *collector) catchUp(now time.Duration) {
	k := c.k
	var best *peer
	for _, p := range k.near {
		if p.alive && p.lastDigest != 0 && p.horizon > k.replica.Collected() && (best == nil || p.horizon > best.horizon) {
			best = p
		}
	}
	if best == nil {
		c.behind = false
		return
	}
	if k.synced { // else it is reconciling already
		c.pull(best, now, func(error) {})
	}
}

// pull reconciles with p, then calls done. It does nothing if a reconciliation is in progress
// or has just ended.
func (c *collector) pull(p *peer, now time.Duration, done func(error)) {
	if now < c.pulled || c.pulling != 0 && now < c.pulled+pullTimeout {
		return
	}
	c.pulls++
	n := c.pulls // an earlier one that timed out may still end
	c.pulling, c.pulled = n, now
	c.sync(p, func(err error) {
		if c.pulling != n {
			return
		}
		c.pulling, c.pulled = 0, c.k.clock.mono()
		if err != nil {
			c.pulled += pullAgain
		}
		done(err)
	})
}

// frame receives a frame of an agreement.
func (c *collector) frame(from uint64, body []byte) {
	f, ok := parseGC(body)
	if !ok || c.k.peers[from] == nil {
		return
	}
	now := c.k.clock.mono()
	switch f.step {
	case stepRequest:
		c.requested = true
		for _, id := range f.expelled {
			// By agreements before this member joined.
			if p := c.k.peers[id]; p != nil && !p.alive {
				c.expelled[id] = true
			}
		}
	case stepPrepare:
		c.send(from, c.prepare(from, &f, now))
	case stepCover:
		if v := c.promise; v != nil && v.coordinator == from && v.horizon == f.horizon {
			if !v.asked {
				v.asked, v.seqs, v.gather = true, f.seqs, f.gather
			}
			v.lastFrame, v.answered = now, false
			c.answer(now)
		}
	case stepCommit:
		if f.horizon > c.k.replica.Collected() {
			c.committed(f.horizon, now)
		}
	case stepAbort:
		if v := c.promise; v != nil && v.coordinator == from && v.horizon == f.horizon {
			c.release()
		}
	case stepFixed, stepCovered, stepRefuse:
		c.answered(from, &f, now)
	}
}

func (c *collector) send(to uint64, f gcFrame) {
	c.k.env.send(to, cluster.Control, frameGC, f.append(nil)) // if it is lost, it is sent again
}

// prepare gives a promise, or not, and returns the response.
func (c *collector) prepare(from uint64, f *gcFrame, now time.Duration) gcFrame {
	k := c.k
	c.checkMembers(now)
	v := c.promise
	if v == nil || v.coordinator != from || v.horizon != f.horizon {
		if why := c.refuses(from, f, now); why != refuseNothing {
			return gcFrame{step: stepRefuse, horizon: f.horizon, why: why}
		}
		if v != nil {
			c.release()
		}
		v = &promise{coordinator: from, horizon: f.horizon, expelled: f.expelled, seq: k.own.seq, unsure: c.unsure}
		for _, id := range k.order {
			if _, ok := slices.BinarySearch(f.expelled, id); !ok {
				v.members = append(v.members, id)
			}
		}
		k.clock.observe(f.horizon)
		c.promise, c.unsure = v, false
	}
	v.lastFrame = now
	return gcFrame{
		step: stepFixed, horizon: v.horizon, seq: v.seq, unsure: v.unsure || c.strays(v),
		cell: k.sketch.Total(), floor: k.replica.Floor(),
	}
}

func (c *collector) refuses(from uint64, f *gcFrame, now time.Duration) refusal {
	k := c.k
	party := c.known
	for _, id := range f.expelled {
		party ^= mix(id, 1)
		if p := k.peers[id]; p == nil || p.alive {
			return refuseAlive
		}
	}
	switch v := c.promise; {
	case !k.synced:
		return refuseUnsynced
	case c.behind || f.base != k.replica.Collected() || f.horizon <= f.base:
		return refuseBehind
	case c.collecting() || v != nil && (v.coordinator != from || f.horizon < v.horizon):
		return refuseBusy
	case party != f.participants:
		return refuseMembers
	case millis(f.horizon) > k.clock.now()-k.maxSkew.Milliseconds():
		// The clock would be set forward, and items expire too early.
		return refuseClock
	}
	return refuseNothing
}

// strays reports whether there are updates of members that left, of which it is unknown
// whether all members have them.
func (c *collector) strays(v *promise) bool {
	for o, p := range c.k.vv {
		if p.seq != 0 && p.seq != c.covered[o] && !v.takesPart(o) {
			return true
		}
	}
	return false
}

// answer responds to the coordinator when all updates are here.
func (c *collector) answer(now time.Duration) {
	v := c.promise
	if v == nil || !v.asked || v.answered {
		return
	}
	if v.gather {
		if p := c.k.peers[v.coordinator]; p != nil {
			c.pull(p, now, func(err error) {
				if c.promise == v && err == nil {
					v.gather = false
				}
			})
		}
		if v.gather {
			return
		}
	}
	for _, d := range v.seqs {
		if c.k.seqOf(d.origin) < d.seq && !c.hasty {
			return
		}
	}
	v.answered = true
	f := gcFrame{step: stepCovered, horizon: v.horizon, rest: c.rest(v)}
	if v.coordinator == c.k.id {
		c.answered(c.k.id, &f, now)
	} else {
		c.send(v.coordinator, f)
	}
}

// rest is a hash of the version vector, as far as its origins take no part.
func (c *collector) rest(v *promise) (hash uint64) {
	for o, p := range c.k.vv {
		if !v.takesPart(o) {
			hash ^= mix(o, p.seq)
		}
	}
	return hash
}

// release ends a promise. If peers use its horizon anyway, this member must reconcile.
func (c *collector) release() {
	c.unsure = c.unsure || c.promise.unsure
	c.promise = nil
}

// adopt begins to use the horizon of the promise.
func (c *collector) adopt(now time.Duration) {
	k, v := c.k, c.promise
	c.promise = nil
	for o, p := range k.vv {
		if !v.takesPart(o) {
			c.covered[o] = p.seq
		}
	}
	was := c.expelled
	c.expelled = make(map[uint64]bool)
	for _, id := range v.expelled {
		c.expelled[id] = true
		if p := k.peers[id]; p != nil && !was[id] {
			c.expulsions++
			k.log.Warn("expelled a controller that was absent longer than tombstone-max-age: if it returns, it drops older items that its peers do not have",
				zap.String("name", p.name), zap.Uint64("id", id), zap.Time("horizon", time.UnixMilli(millis(v.horizon))))
		}
	}
	c.runs++
	c.lastRun, c.waits = now, ""
	if c.forgets {
		for !k.replica.Collect(v.horizon, minPassEntries, func(h attune.KeyHash, was replica.Mark) { k.sketched(h, was, 0) }) {
		}
		return
	}
	k.collected(v.horizon)
	c.pass(now)
}
