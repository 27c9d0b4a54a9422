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
//	reconcile.go  when to reconcile, and with which peer; the next request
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
	// wantKeys limits the records that are asked for at once.
	wantKeys = 2048
	// requestTimeout is how long the source may be silent before requests are repeated, maxAttempts the limit of attempts.
	requestTimeout = time.Second
	maxAttempts    = 12
	// maxRounds is how often the difference is computed before the pull fails.
	maxRounds = 10
	// roundAfter is how long to wait for the next of the intermediate updates.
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
	// restPerItem spaces out the scans of the whole index that a mere difference of sketches causes, to a few percent of
	// the time. In a full cache they differ after most collections: an eviction has the old version of its item, so its
	// tombstone is dropped by the members whose pass has yet to visit it, and stays on the others until their next pass.
	restPerItem = 15 * time.Microsecond
	// jitter keeps members that notice the same difference from pulling at the same time.
	jitter = 300 * time.Millisecond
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

// pull is the state of one reconciliation, on the member that requests the data.
type pull struct {
	from    uint64
	name    string // the name of the source
	session uint64
	began   time.Duration
	done    func(error) // called at the end; may be nil
	apart   bool        // records are kept aside and installed atomically
	// keepsVector is set if only a difference of sketches has caused it. Updates that arrived out of order cause one, too.
	// The source's vector would then skip updates that are about to be retransmitted, and so their corrections.
	keepsVector bool

	parts   int // how many parts the index has; 0 until the first response
	fitting int // how many records are asked for at once: about those that fit into a response

	window    window
	paused    bool // see mustPause
	hasValues bool // the source has sent values along with its records
	round     int
	waiting   time.Duration // when the wait for intermediate updates began, or last made progress; 0: none
	lacking   uint64        // how many updates were not applied at that time
	finished  bool          // the records of this round are installed

	// Progress of the round.
	cells         int
	whole         bool     // the cells of the whole index are being compared
	next          int      // the next part to request
	again         []redo   // parts of which more cells are needed
	wants         []uint64 // keys to request
	vectorUnknown bool     // the source's vector at its last response is unknown
	local         listing

	state.Transfer // as reported by the source

	// Records received.
	received []attune.Change // buffer of onRecords
	aside    aside
	obsolete []sketch.Item // items that only this member has, at or below the source's horizon; of one response
	// obsoleteRules are evictions that wait for the end of the round, or flushed items would return for a moment.
	obsoleteRules []attune.Change
	lateWrites    bool // the obsolete items may include writes that the source has never received

	differing, applied, evicted int
	moved                       bool
	scanned                     bool // it has compared the index part by part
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

func (r *Reconciler) begin(from *peers.Peer, done func(error), now time.Duration) {
	clear(r.unequal)
	r.source = 0
	r.DropPull()
	r.state.AwaitTransfer()
	r.pull = &pull{
		from: from.ID, name: from.Name, session: r.nextRandom(), began: now, done: done,
		apart: r.state.Causal && r.state.Synced, fitting: wantKeys,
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
	p.cells, p.whole, p.next, p.waiting, p.finished = firstCells, true, 0, 0, false
	p.local.forget()
	p.again, p.wants, p.obsoleteRules = nil, nil, nil
	r.askNext(now)
}

// askNext fills the window with requests, or concludes the round if none is left.
func (r *Reconciler) askNext(now time.Duration) {
	p := r.pull
	for p.window.hasRoom() {
		q, ok := r.nextRequest()
		if !ok {
			break
		}
		q.session = p.session
		p.window.add(&q, now)
		r.send(p.from, q.kind, q.append(nil))
	}
	if len(p.window.open) == 0 {
		r.conclude(now)
	}
}

// nextRequest takes the next request of the round. ok is false if there is none, or if it depends on an open one.
func (r *Reconciler) nextRequest() (q request, ok bool) {
	p := r.pull
	idle := len(p.window.open) == 0
	switch {
	case p.whole:
		return request{kind: wire.FrameCells, cells: p.cells, flags: withVector}, idle
	case len(p.wants) > 0:
		return r.nextWant()
	case len(p.again) > 0:
		q = request{kind: wire.FrameCells, parts: p.parts, first: p.again[0].part, count: 1, cells: max(p.again[0].cells, p.cells)}
		p.again = p.again[1:]
	case p.next < p.parts:
		q = request{kind: wire.FrameCells, parts: p.parts, first: p.next, count: 1, cells: p.cells}
		p.next++
	default:
		return request{kind: wire.FrameWant, flags: withVector}, idle && p.vectorUnknown
	}
	return q, true
}

// nextWant is nextRequest for records.
func (r *Reconciler) nextWant() (q request, ok bool) {
	p := r.pull
	q.kind = wire.FrameWant
	switch room := r.state.Aside - p.aside.bytes; {
	case room < 0: // the remaining values are left to read repair
		q.flags |= withoutBytes
	case p.apart && room < len(p.window.open)*p.window.largest:
		return q, false
	}
	q.keys = p.wants[:min(len(p.wants), p.fitting)]
	p.wants = p.wants[len(q.keys):]
	mayBeLast := len(p.wants)+len(p.again)+len(p.window.open) == 0 && p.next == p.parts
	if r.state.Causal && mayBeLast {
		q.flags |= withVector
	}
	return q, true
}

// mustPause counts bytes that were received, and reports whether further requests must wait: for the rate limit, or
// because values pile up before the journal.
func (r *Reconciler) mustPause(bytes int) bool {
	tooFast := r.pull.done != nil && r.rate.Take(bytes) > peers.DigestEvery
	return tooFast || (r.pull.hasValues && r.state.DiskBehind())
}

// askAgain repeats the open requests.
func (r *Reconciler) askAgain(now time.Duration) {
	w := &r.pull.window
	w.since, w.extra = now, 0
	w.retries++
	for _, q := range w.open {
		r.send(r.pull.from, q.kind, q.append(nil))
		if w.retries > 1 {
			break // a source that is merely paused would answer all copies
		}
	}
}

// tickPull retries, resumes or ends the current pull.
func (r *Reconciler) tickPull(now time.Duration) {
	p := r.pull
	source := r.peers.ByID[p.from]
	switch {
	case source == nil || !source.Alive:
		r.fail(errPeerGone, now)
	case p.paused:
		p.paused = r.mustPause(0)
		if !p.paused {
			r.askNext(now)
		}
	case len(p.window.open) == 0:
		r.conclude(now)
	case now-p.window.since < requestTimeout:
	case p.window.retries+1 >= maxAttempts:
		r.fail(errPeerSilent, now)
	default:
		r.askAgain(now)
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

// receive is Step for a response.
func (r *Reconciler) receive(from uint64, kind byte, body []byte, now time.Duration) (done bool) {
	rd := wire.NewReader(body)
	a, ok := parseAnswer(&rd)
	p := r.pull
	if p == nil || from != p.from || a.session != p.session {
		return true
	}
	i := p.window.find(kind, a.number)
	if i < 0 {
		return true // a duplicate
	}
	if !ok {
		r.fail(errPeerFrame, now)
		return true
	}
	q := p.window.open[i].request
	if q.parts > 0 && !r.list(&p.local, partAt(q.first, q.parts).span) {
		return false
	}
	// The rings of all shards together are half as large as the queue of a connection.
	p.window.close(i, len(body), r.state.Ring.Limit/2, now)
	if err := r.onAnswer(&q, &a, &rd); err != nil {
		r.fail(err, now)
		return true
	}
	p.paused = r.mustPause(len(body))
	if !p.paused {
		r.askNext(now)
	}
	return true
}

// onAnswer processes the response to q, whose head is a, and whose body is in rd. An error ends the pull.
func (r *Reconciler) onAnswer(q *request, a *answer, rd *wire.Reader) error {
	p := r.pull
	switch {
	case r.Collector.Bars(p.from):
		return errBarred
	case a.flags&isBusy != 0:
		return errPeerBusy
	case a.flags&hasVector == 0 && q.flags&withVector != 0:
		return errPeerFrame
	}
	p.Floor = max(p.Floor, a.floor)
	if a.flags&hasVector != 0 {
		p.Need, p.vectorUnknown = a.vector, false
		if q.kind == wire.FrameCells {
			p.Vector, p.Horizon = a.vector, a.horizon
			p.lateWrites = p.lateWrites || r.state.MayHaveLateWrites(p.Vector, p.Horizon)
			r.expect(p.Vector)
			// This vector has only journaled updates, but the records of an earlier round may be of others.
			p.vectorUnknown = r.state.Causal && p.round > 1
		}
	}
	process := r.onCells
	if q.kind == wire.FrameWant {
		process = r.onRecords
	}
	if !process(q, rd, a.horizon) {
		return errPeerFrame
	}
	p.scanned = p.scanned || q.parts > 0
	r.noteProgress(q)
	r.evictObsolete(a.horizon)
	p.aside.fit(r.state.Aside, r.state.Replica.Spill())
	return nil
}

// noteProgress is called for each request that was answered, here or by a peer.
func (r *Reconciler) noteProgress(q *request) {
	if q.transfers() {
		r.progress++
	}
}

// transfers reports whether q asks for a part or for records. A pull that gets nowhere repeats only other requests.
func (q *request) transfers() bool { return q.parts > 0 || len(q.keys) > 0 }

// expect leaves updates up to v to the pull: those of origins that make no progress, or all if their buffer is half
// full or the source has a newer horizon. The others probably take effect long before the pull ends.
func (r *Reconciler) expect(v []wire.Dependency) {
	crowded := r.pull.apart && r.state.Stats().HeldBytes >= r.state.Aside/2
	collected := r.pull.Horizon > r.state.Replica.Index.Collected()
	if collected {
		r.state.ExpectHorizon(r.pull.Horizon)
	}
	for _, d := range v {
		stalled := r.state.Clock.Mono()-r.state.Moved(d.Origin) >= farLagFor
		if crowded || collected || stalled || !r.state.Synced {
			r.state.Expect(d)
		}
	}
}
