// Package reconcile finds and repairs the differences between two members.
//
// A member reconciles if it lacks updates that are no longer in any ring, or if its sketch differs from a peer's. It
// requests the difference from one peer, the source, and then the records that it lacks. This is called a pull.
// Records that only this member has are left to the source's own reconciliation. Each response is self-contained, so
// the source keeps no state, and lost frames are requested again:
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
//	reconcile.go  when to reconcile, and with which peer; the next request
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

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/sketch"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/consistency/repair"
)

const (
	firstCells = 32
	// wantKeys is how many records are asked for at once.
	wantKeys = 2048
	// requestTimeout is the timeout of a request, maxAttempts the limit of attempts.
	requestTimeout = time.Second
	maxAttempts    = 12
	// maxRounds is how often the difference is computed before the pull fails.
	maxRounds = 10
	// roundAfter is how long to wait for intermediate updates.
	roundAfter = time.Second

	// LagFor is how long an origin's entry must stay behind a peer's, without progress, before this member
	// reconciles. Updates that are still in any ring would have been retransmitted by then.
	LagFor = 2 * time.Second
	// farLagFor replaces LagFor if the peer is ahead by more updates than its ring usually holds. It is not 0, because
	// a ring holds more while peers need that.
	farLagFor = 500 * time.Millisecond
	// differFor is how long replicas with the same updates must differ in the same way before they reconcile. A digest
	// does not show that its sender is still dropping tombstones, but then the difference changes with each tick.
	differFor = 4 * peers.DigestEvery
	// jitter keeps members that notice the same difference from pulling at the same time.
	jitter = 300 * time.Millisecond
	// maxPullBackoff is the longest time between pulls that change nothing.
	maxPullBackoff = 16 * time.Second
)

var (
	errPulling    = errors.New("a transfer is already in progress")
	errBarred     = errors.New("tombstone collection is in progress without the source")
	errPeerGone   = errors.New("the source is gone")
	errPeerSilent = errors.New("the source does not respond")
	errPeerBusy   = errors.New("the source is busy with other transfers, or is behind itself")
	errPeerFrame  = errors.New("the source sent a response that this version cannot decode")
	errPeerAhead  = errors.New("the source receives writes faster than they can be transferred")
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
	rate   *repair.Limiter // limits the rate of a Sync; nil means no limit

	pull *pull // nil if none is under way

	// When to pull.
	turn      int                   // index in peers.Near of the next peer to compare with
	lags      map[uint64]lag        // the origins for which a peer has more updates
	unequal   map[uint64]difference // the peers that had the same updates, but other items
	source    uint64                // the source of the planned pull, which starts at due; 0 if none
	due       time.Duration
	notBefore time.Duration // no pull is planned earlier
	backoff   time.Duration

	serving map[uint64]time.Duration // the pulls that this member serves: time of the last request, by session

	stats Stats
	items []sketch.Item
	buf   []byte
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
	In, Out      uint64        // bytes of frames
}

// lag is the local seq of an origin when a peer was found ahead.
type lag struct {
	seq   uint64
	since time.Duration
}

// pull is the state of one reconciliation, on the member that requests the data.
type pull struct {
	from    uint64
	name    string // the name of the source
	session uint64
	began   time.Duration
	done    func(error) // called at the end; may be nil
	apart   bool        // records are kept aside and installed atomically

	// The last request, repeated until there is a response.
	asked    request
	waits    bool
	paused   bool // the rate limit delays the next request
	askedAt  time.Duration
	tries    int
	round    int
	waiting  time.Duration // start of the wait for intermediate updates; 0: none
	finished bool          // the records of this round are installed

	// Progress of the round.
	cells         int
	parts         int    // how many parts the index is divided into; 0 if undivided
	next          int    // the next part to compare
	again         []redo // parts of which more cells are needed
	wants         []uint64
	vectorUnknown bool // the source's vector at its last response is unknown

	state.Transfer // as reported by the source

	// Records received.
	aside    aside
	obsolete []sketch.Item // items that only this member has, at or below the source's horizon; of one response
	// obsoleteRules are evictions that wait for the end of the round, or flushed items would return for a moment.
	obsoleteRules []attune.Change

	differing, applied, evicted int
	moved                       bool
}

// difference is how the items of a peer differ from those here, and since when.
type difference struct {
	sum   uint64 // XOR of the checksums of the items that only one side has
	since time.Duration
}

// redo is a part that must be requested again with more cells.
type redo struct{ part, cells int }

// New returns a Reconciler of st. rate limits a Sync, and may be nil.
func New(st *state.State, table *peers.Table, net wire.Network, rate *repair.Limiter) *Reconciler {
	return &Reconciler{
		state: st, peers: table, net: net, rate: rate, secret: st.Secret(), random: st.ID,
		lags: make(map[uint64]lag), unequal: make(map[uint64]difference), serving: make(map[uint64]time.Duration),
	}
}

// Stats returns the metrics.
func (r *Reconciler) Stats() Stats { return r.stats }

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
	return p.Floor == r.state.Replica.Floor() && p.Cell == r.state.Cell()
}

// OnDigest processes a digest of p: equal vectors with sketches or floors that keep differing mean that the replicas
// have diverged.
func (r *Reconciler) OnDigest(p *peers.Peer, now time.Duration) {
	if sameUpdates := r.state.Synced && p.ReportedHash == r.state.Hash(); !sameUpdates {
		return
	}
	if r.sameItems(p) || !r.Collector.SameHorizon(p) {
		delete(r.unequal, p.ID)
		return
	}
	sum := p.Cell.Sum ^ r.state.Cell().Sum
	if d, ok := r.unequal[p.ID]; !ok || d.sum != sum {
		r.unequal[p.ID] = difference{sum, now}
	} else if now-d.since >= differFor {
		r.plan(p, now)
	}
}

// Tick starts, continues or ends a pull. It is called about every [peers.DigestEvery].
func (r *Reconciler) Tick(now time.Duration) {
	if r.pull != nil {
		r.tickPull(now)
		return
	}
	if !r.state.Synced || len(r.peers.Near) == 0 || r.state.DiskBehind() {
		return
	}
	r.turn = (r.turn + 1) % len(r.peers.Near)
	if p := r.peers.Near[r.turn]; r.lagging(p, now) {
		r.plan(p, now)
	}
	if r.source == 0 || now < r.due {
		return
	}
	p := r.peers.ByID[r.source]
	r.source = 0
	if p == nil || !r.usable(p, now) {
		return
	}
	converged := p.Hash == r.state.Hash() && r.sameItems(p)
	if !converged {
		r.begin(p, nil, now)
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
	if r.source == 0 && r.pull == nil && now >= r.notBefore {
		r.source, r.due = p.ID, now+r.randomUpTo(jitter)
	}
}

func (r *Reconciler) begin(from *peers.Peer, done func(error), now time.Duration) {
	clear(r.unequal)
	r.source = 0
	r.DropPull()
	r.pull = &pull{
		from: from.ID, name: from.Name, session: r.nextRandom(), began: now, done: done,
		apart: r.state.Causal && r.state.Synced,
	}
	r.nextRound(now)
}

// nextRound computes the difference again.
func (r *Reconciler) nextRound(now time.Duration) {
	p := r.pull
	p.round++
	if p.round > maxRounds {
		r.fail(errPeerAhead, now)
		return
	}
	p.cells, p.parts, p.next, p.waiting, p.finished = firstCells, 0, 0, 0, false
	p.again, p.wants, p.obsoleteRules = nil, nil, nil
	r.askNext(now)
}

// askNext sends the next request.
func (r *Reconciler) askNext(now time.Duration) {
	p := r.pull
	q := request{kind: wire.FrameWant}
	switch {
	case len(p.wants) > 0:
		q.keys = p.wants[:min(len(p.wants), wantKeys)]
		if p.aside.bytes > r.state.Aside { // the remaining values are left to read repair
			q.flags |= withoutBytes
		}
		if r.state.Causal && p.compared() && len(q.keys) == len(p.wants) {
			q.flags |= withVector // it may be the last
		}
	case len(p.again) > 0:
		q = request{kind: wire.FrameCells, parts: p.parts, first: p.again[0].part, count: 1, cells: max(p.again[0].cells, p.cells)}
	case p.parts == 0 && p.next == 0:
		q = request{kind: wire.FrameCells, cells: p.cells, flags: withVector}
	case !p.compared():
		q = request{kind: wire.FrameCells, parts: p.parts, first: p.next, count: p.parts - p.next, cells: p.cells}
		if p.next == 0 {
			q.flags |= withVector
		}
	case p.vectorUnknown:
		q.flags |= withVector
	default:
		r.conclude(now)
		return
	}
	q.session, q.number = p.session, p.asked.number+1
	p.asked, p.waits, p.tries = q, true, 0
	r.ask(now)
}

// compared reports whether the whole difference was found.
func (p *pull) compared() bool {
	return len(p.again) == 0 && p.next == max(p.parts, 1)
}

// ask sends the current request, for the first time or again.
func (r *Reconciler) ask(now time.Duration) {
	p := r.pull
	p.tries++
	p.askedAt = now
	r.send(p.from, p.asked.kind, p.asked.append(nil))
}

// tickPull retries, resumes or ends the current pull.
func (r *Reconciler) tickPull(now time.Duration) {
	p := r.pull
	source := r.peers.ByID[p.from]
	switch {
	case source == nil || !source.Alive:
		r.fail(errPeerGone, now)
	case p.paused:
		p.paused = r.rate.Take(0) > peers.DigestEvery
		if !p.paused {
			r.askNext(now)
		}
	case !p.waits:
		r.conclude(now)
	case now-p.askedAt < requestTimeout:
	case p.tries >= maxAttempts:
		r.fail(errPeerSilent, now)
	default:
		r.ask(now)
	}
}

func (r *Reconciler) fail(err error, now time.Duration) {
	p := r.pull
	r.DropPull()
	r.stats.Failed++
	r.notBefore = now + jitter + r.randomUpTo(time.Second)
	r.state.Log.Info("reconciliation with a peer failed", zap.String("peer", p.name), zap.Error(err))
	if p.done != nil {
		p.done(err)
	}
}

// Step receives a request or response of a peer.
func (r *Reconciler) Step(from uint64, kind byte, body []byte) {
	now := r.state.Clock.Mono()
	r.stats.In += uint64(len(body))
	if kind == wire.FrameCells || kind == wire.FrameWant {
		r.serve(from, kind, body, now)
		return
	}
	rd := wire.NewReader(body)
	a, ok := parseAnswer(&rd)
	p := r.pull
	if p == nil || !p.waits || from != p.from {
		return
	}
	sameRequest := a.session == p.session && a.number == p.asked.number
	expectedKind := (kind == wire.FrameRecords) == (p.asked.kind == wire.FrameWant)
	if !sameRequest || !expectedKind {
		return // a late or duplicate response
	}
	p.waits = false
	switch {
	case !ok:
		r.fail(errPeerFrame, now)
		return
	case r.Collector.Bars(from):
		r.fail(errBarred, now)
		return
	case a.flags&isBusy != 0:
		r.fail(errPeerBusy, now)
		return
	case a.flags&hasVector == 0 && p.asked.flags&withVector != 0:
		r.fail(errPeerFrame, now)
		return
	}
	p.Floor = max(p.Floor, a.floor)
	if a.flags&hasVector != 0 {
		p.Need, p.vectorUnknown = a.vector, false
		if kind == wire.FrameCellsOf {
			p.Vector, p.Horizon = a.vector, a.horizon
			r.dropCovered(p.Vector)
		}
	}
	if kind == wire.FrameCellsOf {
		ok = r.onCells(&rd, a.horizon)
	} else {
		ok = r.onRecords(&rd, a.horizon)
	}
	if !ok {
		r.fail(errPeerFrame, now)
		return
	}
	r.evictObsolete(a.horizon)
	p.aside.fit(r.state.Aside, r.state.Replica.Spill())
	p.paused = p.done != nil && r.rate.Take(len(body)) > peers.DigestEvery
	if !p.paused {
		r.askNext(now)
	}
}

// dropCovered drops the held updates that v covers if their buffer is half full, to free memory for later updates.
// The pull transfers their effects.
func (r *Reconciler) dropCovered(v []wire.Dependency) {
	if !r.pull.apart || r.state.Stats().HeldBytes < r.state.Aside/2 {
		return
	}
	for _, d := range v {
		r.state.DropHeld(d.Origin, d.Seq)
	}
}
