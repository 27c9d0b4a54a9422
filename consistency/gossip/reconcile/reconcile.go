// Package reconcile finds and repairs the differences between two members.
//
// A member reconciles if it lacks updates that are no longer in any ring, or if its sketch differs from a peer's. It
// requests the difference from one peer, the source, and then the records that it lacks. This is called a pull.
// Records that only this member has are left to the source's own reconciliation. Each response is self-contained, so
// several requests can be open, and lost frames are requested again:
//
//	CELLS, CELLSOF    the first 32, 128, 512, 1024 cells of the sketch, until they
//	                  decode; else part by part of the index, as cells or as lists
//	WANT, RECORDS     the records, after each response that showed some to be missing
//
// At the end this member adopts the version vector that the source had when it sent the first
// response: every record that was equal, or was fetched, is at least as new here as it was there
// at that time.
//
// That suffices at the eventual level. At the causal level it does not, because the source read the records at
// different times. So they are kept aside until the last one has arrived, together with the vector that the source
// had by then. The updates between the two vectors, which arrived meanwhile and were held back, are added, and all
// take effect in one step. Updates whose dependencies are met may take effect meanwhile: this member's data and the
// source's final data each contain all their causes, and so does their union. If some updates between the vectors are
// missing, another round fetches the difference to the records kept aside, which is smaller, and so on.
//
//	reconcile.go  when to reconcile, and with which peer
//	pull.go       the requests and responses of one pull
//	search.go     which cells or lists to request next
//	window.go     the requests that are open
//	part.go       the parts of an index, and their entries
//	serve.go      the source
//	compare.go    from cells and lists to the records to fetch
//	install.go    records, and the end of a reconciliation
//	aside.go      the records that wait for that end, at the causal level
//	frames.go     requests and responses
//
// A Reconciler has no lock.
package reconcile

import (
	"errors"
	"time"

	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/sketch"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/internal/resource/budget"
)

const (
	// LagFor is how long an origin's entry must stay behind a peer's, without progress, before this member
	// reconciles. Updates that are still in any ring would have been retransmitted by then.
	LagFor = 2 * time.Second
	// farLagFor replaces LagFor if the peer is ahead by more updates than its ring usually holds. It is not 0, because
	// a ring holds more while peers need that.
	farLagFor = 500 * time.Millisecond
	// differFor is how long replicas with the same updates must differ in the same way before they reconcile. A digest
	// does not show that its sender is still dropping tombstones, but then the difference changes with each tick.
	differFor = 4 * peers.DigestEvery
	// restPerItem spaces out the scans of the whole index that a mere difference of sketches causes, to a few percent of
	// the time. In a full cache they differ after most collections: an eviction has the old version of its item, so its
	// tombstone is dropped by the members whose pass has yet to visit it, and stays on the others until their next pass.
	restPerItem = 15 * time.Microsecond
	// jitter keeps members that notice the same difference from pulling at the same time.
	jitter = 300 * time.Millisecond
)

var (
	errPulling = errors.New("a transfer is already in progress")
	errBarred  = errors.New("tombstone collection is in progress without the source")
)

// Reconciler finds and repairs differences between replicas. It pulls from at most one
// peer at a time.
type Reconciler struct {
	// Collector must be set before the first call of a method.
	Collector Collector

	state  *state.State
	peers  *peers.Table
	net    wire.Network
	secret sketch.Secret
	random uint64
	rate   *budget.Limiter // limits the rate of a Sync; nil means no limit

	pull *pull // nil if none is under way

	// When to pull.
	turn      int                   // index in peers.Near of the next peer to compare with
	lags      map[uint64]lag        // the origins for which a peer has more updates
	unequal   map[uint64]difference // the peers that had the same updates, but other items
	source    uint64                // the source of the planned pull, which starts at due; 0 if none
	due       time.Duration
	behind    bool          // since the last planned pull, a peer was found to have updates that retransmission will not deliver
	notBefore time.Duration // no pull is planned earlier
	restUntil time.Duration // nor is one earlier that has no other cause than a difference of sketches
	backoff   backoff

	serving map[uint64]*served // by session

	stats    Stats
	progress uint64 // see Progress
	scanned  int    // index entries, for tests
	items    []sketch.Item
	buf      []byte
}

// Collector is what a Reconciler must know of tombstone collection.
type Collector interface {
	// Bars reports whether changes from a member must be rejected now.
	Bars(id uint64) bool
	// Lagging reports whether this member may have items which are deleted everywhere else.
	Lagging() bool
	// SameHorizon reports whether a difference from the sketch of p means a difference in the data.
	SameHorizon(p *peers.Peer) bool
}

// Stats are metrics.
type Stats struct {
	Done, Failed uint64        // pulls
	Differing    uint64        // keys that differed in the last completed pull
	Took         time.Duration // duration of that pull
	Repaired     uint64        // records copied by all pulls
	Obsolete     uint64        // items dropped as peers had collected their tombstones
	Sent         uint64        // the part of Out that answered requests for parts or records
	In, Out      uint64        // bytes of frames
}

// lag is the local seq of an origin when a peer was found ahead.
type lag struct {
	seq   uint64
	since time.Duration
}

// difference is how the items of a peer differ from those here, and since when.
type difference struct {
	sum   uint64 // XOR of the checksums of the items that only one side has
	since time.Duration
}

// New returns a Reconciler of st. rate limits a Sync, and may be nil.
func New(st *state.State, table *peers.Table, net wire.Network, rate *budget.Limiter) *Reconciler {
	return &Reconciler{
		state: st, peers: table, net: net, rate: rate, secret: st.Secret(), random: st.ID,
		lags: make(map[uint64]lag), unequal: make(map[uint64]difference), serving: make(map[uint64]*served),
	}
}

// Stats returns the metrics.
func (r *Reconciler) Stats() Stats { return r.stats }

// Progress returns a number that grows while parts or records are transferred, from or to this member.
func (r *Reconciler) Progress() uint64 { return r.progress }

// Bytes returns the memory of the records that wait for the end of a pull.
func (r *Reconciler) Bytes() int {
	if r.pull == nil {
		return 0
	}
	return r.pull.aside.bytes - r.pull.aside.spilled
}

// DropPull forgets the current pull, if there is one, and frees its records.
func (r *Reconciler) DropPull() {
	if r.pull != nil {
		r.pull.aside.free()
		r.pull.local.forget()
		r.state.ExpectNothing()
		r.state.Replica.Index.EndInstall()
		r.pull = nil
	}
}

// nextRandom returns a pseudo-random number. The sequence depends only on the member's id, so simulations repeat.
func (r *Reconciler) nextRandom() uint64 {
	r.random = wire.Mix(r.random, 1)
	return r.random
}

// randomUpTo returns a pseudo-random duration below d.
func (r *Reconciler) randomUpTo(d time.Duration) time.Duration {
	return time.Duration(r.nextRandom() % uint64(d))
}

// Sync starts a pull from p at once. done is called, by this or a later method, with nil when this member has all of
// p's data, or with an error. If another Sync is in progress, it fails immediately.
func (r *Reconciler) Sync(p *peers.Peer, done func(error)) {
	switch {
	case r.pull != nil && r.pull.done != nil:
		done(errPulling)
	case r.Collector.Bars(p.ID):
		done(errBarred)
	default:
		r.begin(p, done, r.state.Clock.Mono())
	}
}

// sameItems reports whether the last digest of p shows the items and the flushes of this replica.
func (r *Reconciler) sameItems(p *peers.Peer) bool {
	return p.Floor == r.state.Replica.Index.Floor() && p.Cell == r.state.Cell()
}

// OnDigest processes a digest of p: equal vectors with sketches or floors that keep differing mean that the replicas
// have diverged.
func (r *Reconciler) OnDigest(p *peers.Peer, now time.Duration) {
	if sameUpdates := r.state.Synced && p.ReportedHash == r.state.Hash(); !sameUpdates {
		return
	}
	unjournaled := p.VectorTime != p.Time // its sketch has changes that its vector lacks
	if r.sameItems(p) || unjournaled || !r.Collector.SameHorizon(p) {
		delete(r.unequal, p.ID)
		return
	}
	sum := p.Cell.Sum ^ r.state.Cell().Sum
	if d, ok := r.unequal[p.ID]; !ok || d.sum != sum {
		r.unequal[p.ID] = difference{sum, now}
	} else if now-d.since >= differFor && now >= r.restUntil {
		r.plan(p, now)
	}
}

// Tick starts, continues or ends a pull. It is called about every [peers.DigestEvery].
func (r *Reconciler) Tick(now time.Duration) {
	r.forgetIdle(now)
	if r.pull != nil {
		r.tickPull(now)
		return
	}
	if !r.state.Synced || len(r.peers.Near) == 0 || r.state.DiskBehind() {
		return
	}
	r.turn = (r.turn + 1) % len(r.peers.Near)
	if p := r.peers.Near[r.turn]; r.lagging(p, now) {
		r.behind = true
		r.plan(p, now)
	}
	if r.source == 0 || now < r.due {
		return
	}
	p := r.peers.ByID[r.source]
	r.source = 0
	r.state.ExpectNothing() // the plan may come to nothing
	behind := r.behind
	r.behind = false
	if p == nil || !r.usable(p, now) {
		return
	}
	converged := p.Hash == r.state.Hash() && r.sameItems(p)
	if !converged {
		r.begin(p, nil, now)
		r.pull.keepsVector = !behind && !r.state.Causal
	}
}

// usable reports whether p can be the source of a pull.
func (r *Reconciler) usable(p *peers.Peer, now time.Duration) bool {
	return p.Reporting() && p.Neighbour && now-p.LastDigest <= 3*peers.IdleEvery && !r.Collector.Bars(p.ID)
}

// lagging reports whether p has updates that retransmission will not deliver: p is ahead for an origin that makes no
// progress here.
func (r *Reconciler) lagging(p *peers.Peer, now time.Duration) (long bool) {
	if !r.usable(p, now) || p.Hash == r.state.Hash() {
		return false
	}
	for o, h := range p.Vector {
		own := r.state.Seq(o)
		if o == r.state.ID || h.Seq <= own {
			continue
		}
		patience := LagFor
		if h.Seq-own > 2*r.state.Ring.Holds() {
			patience = farLagFor
		}
		if l, ok := r.lags[o]; !ok || l.seq != own {
			r.lags[o] = lag{own, now}
		} else if now-l.since >= patience {
			long = true
		}
	}
	return long
}

// plan schedules a pull from p after a random delay, unless a pull is planned or running, or a backoff lasts.
func (r *Reconciler) plan(p *peers.Peer, now time.Duration) {
	if r.source == 0 && r.pull == nil && now >= r.notBefore && r.backoff.allows(p.ID, now) {
		r.source, r.due = p.ID, now+r.randomUpTo(jitter)
		r.state.AwaitTransfer()
	}
}

// Step receives a request or response of a peer. If that needs a long scan, Step makes a part of it, and returns false.
// The caller then lets other work run, and calls it again with the same frame.
func (r *Reconciler) Step(from uint64, kind byte, body []byte) (done bool) {
	if r.state.ContinueRescan() { // an incomplete sketch would hide items
		return false
	}
	handle := r.receive
	if kind == wire.FrameCells || kind == wire.FrameWant {
		handle = r.serve
	}
	done = handle(from, kind, body, r.state.Clock.Mono())
	if done {
		r.stats.In += uint64(len(body))
	}
	return done
}
