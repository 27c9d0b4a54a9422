// Package collect implements tombstone collection.
//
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
//	         it holds, the member accepts no changes from members that take no part (Bars).
//	gather   A member that left the cluster may have sent updates to some members only.
//	         Version vectors do not show that, as updates that arrived out of order, or in
//	         an interrupted reconciliation, are not covered by them. So, unless all members
//	         hold the same data, the coordinator reconciles with each member, and then each
//	         member with the coordinator.
//	COVER    Each member responds when it has all updates of all members. The vectors must
//	         be equal for members that left.
//	COMMIT   Sent to all members. One that misses it learns the horizon by a digest.
//
// Whatever frames are lost, no member drops anything that another member lacks: a horizon is used only after all
// members have covered it. A member that holds no promise for the horizon, because it was absent or because its
// promise had just ended, may have missed changes that were dropped. Before it takes part again, it must reconcile
// with a member that uses the horizon. Its items below the horizon that the other member does not have are then
// deleted.
//
// The coordinator aborts when a member fails or joins, so that a new one is not barred for long.
// An absent member prevents further agreements until a majority expels it. When it returns it must
// reconcile in the same way.
//
// All replicas of a shard may be partitioned away, and new replicas be created in their place. The horizon of the old
// replicas would then make the new ones drop items. So the horizon never passes the time at which the map of shards
// was last confirmed.
//
// collect.go has what every member does, coordinate.go the coordinator, pass.go the dropping of tombstones, pressure.go
// what changes when they are many, minority.go which members may agree, stopped.go the wait for members that have
// stopped, and frame.go the frames. A Collector has no lock.
package collect

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

const (
	// gcEvery is the interval between agreements in a cluster of up to gcMembers. In a larger cluster the interval
	// grows with the size, as the traffic of an agreement grows with the square of the size.
	gcEvery   = 5 * time.Second
	gcMembers = 16
	// gcRare is how many intervals pass between agreements while there are few tombstones.
	gcRare            = 12
	fewTombstones     = 64 // tombstones are few if there is less than one per this many items
	checkMembersEvery = time.Second
	// gcResendAfter is the time after which the frame of a step is sent again.
	gcResendAfter = 500 * time.Millisecond
	// gcTimeout is how long the coordinator waits without progress, and promiseFor how long a
	// member keeps its promise without a frame from the coordinator.
	gcTimeout     = 5 * time.Second
	promiseFor    = 10 * time.Second
	silentFor     = 3 * time.Second
	pullAgain     = 500 * time.Millisecond
	gatherTimeout = time.Minute // replaces gcTimeout while members reconcile
	commits       = 3           // how often the commit is sent
	// warnEvery is how often the log reports why tombstones are not collected.
	warnEvery = 10 * time.Minute

	// maxTombstones is how many tombstones are kept for a member that has been absent for at least minAbsent.
	maxTombstones = 1_000_000
	minAbsent     = 30 * time.Second
	// confirmedFor is how long a member counts as part of the majority after the map of shards was confirmed.
	confirmedFor = 10 * time.Second
)

// Collector is a member's part in tombstone collection.
type Collector struct {
	Options
	MaxAge time.Duration // how long tombstones are kept for an absent member
	Size   int           // how many members there are at least, even if the table of peers has fewer
	// Sharded means that a map of shards assigns the members, and may change without this member's knowledge.
	// Confirmed is then the time, in unix milliseconds of this member's clock, up to which it knows of all members.
	Sharded   bool
	Confirmed int64
	// Isolated means that this member has cut itself off. That time does not count as an absence of its peers.
	Isolated bool

	state  *state.State
	peers  *peers.Table
	net    wire.Network
	syncer Syncer

	checked time.Duration
	known   uint64                   // hash of the ids of all members
	absent  map[uint64]time.Duration // when this member first saw each absent member as absent
	// expelled members are absent, and tombstones are not kept for them.
	expelled map[uint64]bool
	// matched members have once reported the same updates as this member had.
	matched map[uint64]bool
	// covered is, for each origin that does not take part in agreements, how many of its updates all members have.
	covered map[uint64]uint64
	unsure  bool // the membership changed since this member last knew that all have its changes

	promise *promise   // the promise that this member has given, or nil
	run     *agreement // the agreement that this member coordinates, or nil
	due     time.Duration
	// requested means that an agreement is wanted: another member has tombstones, or the last one was aborted.
	requested bool

	pass     pass
	pressure pressure
	presence presence
	stops    stops

	behind   bool          // peers collected tombstones without this member: it must reconcile
	pulling  bool          // a reconciliation is in progress
	nextPull time.Duration // the earliest time of the next one

	warned time.Duration
	stats  Stats
}

// Options change the defaults.
type Options struct {
	Every         time.Duration // see gcEvery
	MaxTombstones int64         // see maxTombstones
	// Share is how many tombstones may be kept besides the memory limit; 0 means any number. It may be changed between
	// calls.
	Share int64
	// Faults are deliberate bugs, which tests inject to check that the simulations find them.
	Faults struct {
		NoWaiting   bool // does not wait for members to have all changes
		NoGathering bool // assumes that members which left had sent all members everything
		NoHorizon   bool // keeps no horizon, and does not reconcile after an absence
	}
}

// Syncer reconciles this member with a peer.
type Syncer interface {
	// Sync calls done when this member has all of p's data, or with an error.
	Sync(p *peers.Peer, done func(error))
	// Progress returns a number that grows while a reconciliation from or to this member advances.
	Progress() uint64
}

// Stats are metrics.
type Stats struct {
	Runs, Aborted uint64 // agreements
	LastRun       time.Duration
	Waits         string // why the last agreement failed; empty if it succeeded
	Collected     uint64 // tombstones
	Expulsions    uint64
	Pulls         uint64 // reconciliations

	Promised attune.Version // see [Collector.Promised]
	Lagging  bool           // see [Collector.Lagging]
}

// promise is a member's commitment to a coordinator: see PREPARE in the package doc.
type promise struct {
	coordinator uint64
	horizon     attune.Version
	members     []uint64 // the members that take part, in ascending order
	expelled    []uint64
	seq         uint64 // seq of this member's newest update when it gave the promise
	removals    int64  // the result of Collector.removals at that time
	unsure      bool
	lastFrame   time.Duration
	asked       bool // COVER has arrived: the coordinator asks whether all updates in seqs are applied
	seqs        []wire.Dependency
	gather      bool // this member must reconcile with the coordinator first
	answered    bool
}

// New returns a Collector of the tombstones of st.
func New(st *state.State, table *peers.Table, net wire.Network, syncer Syncer, o Options) *Collector {
	o.Every, o.MaxTombstones = cmp.Or(o.Every, gcEvery), cmp.Or(o.MaxTombstones, maxTombstones)
	return &Collector{
		Options: o, state: st, peers: table, net: net, syncer: syncer,
		absent: make(map[uint64]time.Duration), expelled: make(map[uint64]bool), matched: make(map[uint64]bool),
		covered: make(map[uint64]uint64), stops: stops{reported: make(map[Stopped]bool)},
	}
}

// Stats returns the metrics.
func (c *Collector) Stats() Stats {
	st := c.stats
	st.Promised, st.Lagging = c.Promised(), c.Lagging()
	return st
}

// Promised returns the horizon of this member's promise, or 0 if it has given none. The member must not write a
// version at or below that horizon.
func (c *Collector) Promised() attune.Version {
	if c.promise == nil {
		return 0
	}
	return c.promise.horizon
}

// Expelled reports whether a member is absent, and tombstones are not kept for it.
func (c *Collector) Expelled(id uint64) bool { return c.expelled[id] }

// SameHorizon reports whether p and this member have dropped the same tombstones, so that a difference between their
// sketches means a difference in their data.
func (c *Collector) SameHorizon(p *peers.Peer) bool {
	return !c.pass.running && !c.behind && !c.presence.shed && p.Horizon == c.state.Replica.Index.Collected()
}

// collecting reports whether a pass is dropping tombstones. A member that reconciled with this one meanwhile would
// keep items whose tombstones are already dropped here.
func (c *Collector) collecting() bool {
	return c.pass.running || c.pass.horizon != c.state.Replica.Index.Collected()
}

// Lagging reports whether peers collected tombstones that this member has not seen. Until it
// has reconciled it may have items which are deleted everywhere else.
func (c *Collector) Lagging() bool { return c.behind }

// Bars reports whether changes from a member must be rejected now.
func (c *Collector) Bars(id uint64) bool { return c.promise != nil && !c.promise.takesPart(id) }

// Drops reports whether a frame must be dropped. A member that does not take part in the current agreement may send
// requests, but no changes.
func (c *Collector) Drops(from uint64, kind byte) bool {
	asks := kind == wire.FrameCells || kind == wire.FrameWant || kind == wire.FrameFull
	// Digests are accepted, too: they change no data, and a member is sent no updates until its digest arrives.
	asks = asks || kind == wire.FrameDigest
	return !asks && c.Bars(from)
}

func (v *promise) takesPart(id uint64) bool {
	_, ok := slices.BinarySearch(v.members, id)
	return ok
}

// Tick does the periodic work. It is called about every [peers.DigestEvery], and followed by
// calls of [Collector.DropSlice].
func (c *Collector) Tick(now time.Duration) {
	c.chargeTombstones(now)
	if now-c.checked >= checkMembersEvery {
		c.CheckMembers(now)
	}
	c.shed(now)
	c.continuePass(now)
	if c.behind {
		c.catchUp(now)
	}
	if v := c.promise; v != nil && (now-v.lastFrame > promiseFor || c.gone(v.coordinator)) {
		c.release()
	}
	c.answer(now)
	switch {
	case c.urgent(now):
		c.run, c.due = nil, now+c.interval() // members that missed the last commit learn it from digests
		c.pressure.notBefore = now + c.interval()/urgentSpeedup
		c.requested = true
		c.begin(now)
	case c.run != nil:
		c.drive(now)
	case now >= c.due:
		c.due = now + c.interval()
		c.begin(now)
	}
}

// gone reports whether a member is absent, or is no member any more.
func (c *Collector) gone(id uint64) bool {
	p := c.peers.ByID[id]
	return id != c.state.ID && (p == nil || !p.Alive)
}

func (c *Collector) interval() time.Duration {
	return c.Every * time.Duration(max(len(c.peers.Order)/gcMembers, 1))
}

// CheckMembers notes membership changes, and which members are absent. Call it when the table of peers has changed.
func (c *Collector) CheckMembers(now time.Duration) {
	c.checked = now
	known := uint64(0)
	for _, id := range c.peers.Order {
		known ^= wire.Mix(id, 1)
		p := c.peers.ByID[id]
		switch {
		case p == nil: // this one
		case p.Alive:
			delete(c.absent, id)
			if c.expelled[id] {
				delete(c.expelled, id)
				c.unsure = true
				c.state.Log.Info("an expelled controller is back: items whose tombstones were collected meanwhile are dropped", zap.String("name", p.Name))
			}
		default:
			if _, ok := c.absent[id]; !ok || c.Isolated {
				c.absent[id] = now
			}
		}
	}
	if known != c.known {
		c.known, c.unsure = known, true
		maps.DeleteFunc(c.absent, func(id uint64, _ time.Duration) bool { return c.peers.ByID[id] == nil })
		maps.DeleteFunc(c.expelled, func(id uint64, _ bool) bool { return c.peers.ByID[id] == nil })
		maps.DeleteFunc(c.matched, func(id uint64, _ bool) bool { return c.peers.ByID[id] == nil })
	}
	c.notePresence(now)
}

// onlyItemsDiffer reports whether p has the same updates and flushes as this member, but different items.
func (c *Collector) onlyItemsDiffer(p *peers.Peer) bool {
	return p.ReportedHash == c.state.Hash() && p.Floor == c.state.Replica.Index.Floor() && p.Cell != c.state.Cell()
}

// allHaveSameItems reports whether the last digests of all members show the items and flushes of this replica. This one
// then has no change that others lack. Under load that is rare, and gathering takes seconds, so it is checked early.
func (c *Collector) allHaveSameItems() bool {
	cell, floor := c.state.Cell(), c.state.Replica.Index.Floor()
	mayDiffer := func(p *peers.Peer) bool { return !p.Reporting() || p.Cell != cell || p.Floor != floor }
	allAreNeighbours := len(c.peers.Near)+1 == len(c.peers.Order)
	return allAreNeighbours && !slices.ContainsFunc(c.peers.Near, mayDiffer)
}

// OnDigest is called after each digest of p.
func (c *Collector) OnDigest(p *peers.Peer, now time.Duration) {
	if c.mayLackAllOf(p.ID) && p.ReportedHash == c.state.Hash() {
		c.matched[p.ID] = true
	}
	if c.expelled[p.ID] {
		c.unsure = true
	} else if c.unsure && c.allHaveSameItems() {
		c.unsure = false
	}
	switch own := c.state.Replica.Index.Collected(); {
	case p.Horizon > own:
		c.committed(p.Horizon, now)
	case own != 0 && c.SameHorizon(p) && c.onlyItemsDiffer(p):
		// The difference may be an item that was deleted after the pass had visited it.
		if now-c.pass.ended >= resweepEvery {
			c.resweep()
		}
	}
}

// committed is called when other members use a horizon that this one does not.
func (c *Collector) committed(horizon attune.Version, now time.Duration) {
	// Advance the clock in any case, as a write with a version below the horizon could be lost.
	c.state.Clock.Observe(horizon)
	switch {
	case c.promise != nil && c.promise.horizon == horizon && c.promise.answered:
		c.adopt(now)
	case !c.Faults.NoHorizon:
		c.behind = true
	}
}

// catchUp reconciles with a member that has a newer horizon.
func (c *Collector) catchUp(now time.Duration) {
	var best *peers.Peer
	for _, p := range c.peers.Near {
		ahead := p.Reporting() && p.Horizon > c.state.Replica.Index.Collected()
		if ahead && (best == nil || p.Horizon > best.Horizon) {
			best = p
		}
	}
	if best == nil {
		c.behind = false
		return
	}
	if c.state.Synced { // otherwise the initial sync is already reconciling
		c.pull(best, now, func(error) {})
	}
}

// pull reconciles with p, then calls done. It does nothing if a reconciliation is in progress
// or has just ended.
func (c *Collector) pull(p *peers.Peer, now time.Duration, done func(error)) {
	if c.pulling || now < c.nextPull {
		return
	}
	c.stats.Pulls++
	c.pulling = true
	c.syncer.Sync(p, func(err error) {
		c.pulling, c.nextPull = false, c.state.Clock.Mono()
		if err != nil {
			c.nextPull += pullAgain
		}
		done(err)
	})
}

// Step receives a peer's frame of an agreement.
func (c *Collector) Step(from uint64, body []byte) {
	f, ok := parseFrame(body)
	if !ok {
		return
	}
	now := c.state.Clock.Mono()
	switch f.step {
	case StepRequest:
		c.requested = true
		c.learnExpelled(f.expelled, now)
	case StepWaive:
		c.stops.waived = len(c.stops.members) > 0
	case StepPrepare:
		c.send(from, c.prepare(from, &f, now))
	case StepCover:
		if v := c.promise; v != nil && v.coordinator == from && v.horizon == f.horizon {
			if !v.asked {
				v.asked, v.seqs, v.gather = true, f.seqs, f.gather
			}
			v.lastFrame, v.answered = now, false
			c.answer(now)
		}
	case StepCommit:
		if f.horizon > c.state.Replica.Index.Collected() {
			c.committed(f.horizon, now)
		}
	case StepAbort:
		if v := c.promise; v != nil && v.coordinator == from && v.horizon == f.horizon {
			c.release()
		}
	case StepFixed, StepCovered, StepRefuse:
		c.answered(from, &f, now)
	}
}

func (c *Collector) send(to uint64, f frame) {
	c.net.Send(to, cluster.Control, wire.FrameGC, f.append(nil)) // if it is lost, it is sent again
}

// prepare handles PREPARE: it gives or refuses a promise, and returns the response.
func (c *Collector) prepare(from uint64, f *frame, now time.Duration) frame {
	c.CheckMembers(now)
	v := c.promise
	if v == nil || v.coordinator != from || v.horizon != f.horizon {
		f.expelled = c.leftOut(f.expelled, now)
		if why := c.refuses(from, f, now); why != refuseNothing {
			return frame{step: StepRefuse, horizon: f.horizon, why: why}
		}
		if v != nil {
			c.release()
		}
		v = &promise{coordinator: from, horizon: f.horizon, expelled: f.expelled, seq: c.state.Written(), unsure: c.unsure}
		v.removals = c.removals()
		for _, id := range c.peers.Order {
			if _, ok := slices.BinarySearch(f.expelled, id); !ok {
				v.members = append(v.members, id)
			}
		}
		c.state.Clock.Observe(f.horizon)
		c.promise, c.unsure = v, false
	}
	v.lastFrame = now
	return frame{
		step: StepFixed, horizon: v.horizon, seq: v.seq, unsure: v.unsure || c.hasStrayUpdates(v),
		cell: c.state.Cell(), floor: c.state.Replica.Index.Floor(),
	}
}

// refuses returns why this member cannot give the promise that f asks for, or refuseNothing.
func (c *Collector) refuses(from uint64, f *frame, now time.Duration) refusal {
	party := c.known
	for _, id := range f.expelled {
		party ^= wire.Mix(id, 1)
		if p := c.peers.ByID[id]; p == nil || p.Alive {
			return refuseAlive
		}
	}
	switch v := c.promise; {
	case !c.state.Synced:
		return refuseUnsynced
	case c.behind || f.base != c.state.Replica.Index.Collected() || f.horizon <= f.base:
		return refuseBehind
	case c.collecting(), v != nil && (v.coordinator != from || f.horizon < v.horizon):
		return refuseBusy
	case party != f.participants, c.waitsForStopped(now) != "":
		return refuseMembers
	case hlc.Millis(f.horizon) > c.latestHorizon(now):
		return refuseClock
	}
	return refuseNothing
}

// hasStrayUpdates reports whether this member has updates of members that left, and does not know that all members
// have them.
func (c *Collector) hasStrayUpdates(v *promise) bool {
	for o, seq := range c.state.All() {
		if seq != c.covered[o] && !v.takesPart(o) {
			return true
		}
	}
	return false
}

// answer responds to COVER once this member has all updates that the frame names.
func (c *Collector) answer(now time.Duration) {
	v := c.promise
	if v == nil || !v.asked || v.answered {
		return
	}
	if v.gather {
		if p := c.peers.ByID[v.coordinator]; p != nil {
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
		if c.state.Seq(d.Origin) < d.Seq && !c.Faults.NoWaiting {
			return
		}
	}
	v.answered = true
	f := frame{step: StepCovered, horizon: v.horizon, rest: c.restHash(v)}
	if v.coordinator == c.state.ID {
		c.answered(c.state.ID, &f, now)
	} else {
		c.send(v.coordinator, f)
	}
}

// restHash returns a hash of the vector entries of the origins that do not take part in the agreement.
func (c *Collector) restHash(v *promise) (hash uint64) {
	for o, seq := range c.state.All() {
		if !v.takesPart(o) {
			hash ^= wire.Mix(o, seq)
		}
	}
	return hash
}

// release ends a promise. If peers use its horizon anyway, this member must reconcile.
func (c *Collector) release() {
	c.unsure = c.unsure || c.promise.unsure
	c.promise = nil
}

// adopt begins to use the horizon of the promise.
func (c *Collector) adopt(now time.Duration) {
	v := c.promise
	c.promise = nil
	c.pressure.agreed = v.removals
	for o, seq := range c.state.All() {
		if !v.takesPart(o) {
			c.covered[o] = seq
		}
	}
	c.noteExpelled(v, now)
	c.noteStoppedExpelled(v, now)
	c.presence.lastAgreed = now
	c.stats.Runs++
	c.stats.LastRun, c.stats.Waits = now, ""
	if c.Faults.NoHorizon {
		c.state.Collect(v.horizon, math.MaxInt)
		return
	}
	c.state.SetHorizon(v.horizon)
	c.continuePass(now)
}
