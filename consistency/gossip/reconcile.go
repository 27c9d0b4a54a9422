package gossip

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/sketch"
	"github.com/attunekv/attune/consistency/repair"
	"github.com/attunekv/attune/replica"
)

// A member that misses updates which are in no ring any more, or whose sketch differs from a
// peer's, reconciles: it requests the difference from one peer, the source, and then the records
// that it lacks. Records that only this member has are left to the source's own reconciliation.
// Each response is complete in itself, so the source keeps no state, and lost frames are requested
// again:
//
//	CELLS, CELLSOF    the first 32, 128, 512, 1024 cells of the sketch, until they
//	                  decode; else part by part of the index, as cells or as lists
//	WANT, RECORDS     the records, after each response that showed some to be missing
//
// At the end this member adopts the version vector that the source had when it sent the first
// response: every record that was equal, or was fetched, is at least as new here as it was there
// at that time.
//
// That suffices at the eventual level. At the level causal the records are of many different
// times. So they are kept aside until the last one has arrived, with the vector that the source
// had by then. The updates in between, which arrived meanwhile and were held back, are added, and
// all take effect in one step. Updates whose dependencies are met take effect meanwhile: this
// member's data and the source's data at the end each contain all their causes, and so does their
// union. If updates in between are missing, the difference to the records kept aside is fetched,
// which is smaller, and so on.
//
//	reconcile.go          when to reconcile, and with which peer; the next request
//	reconcile_serve.go    the source
//	reconcile_compare.go  from cells and lists to the records to fetch
//	reconcile_install.go  records, and the end of a reconciliation
//	reconcile_wire.go     frames and records
const (
	firstCells = 32
	// wantKeys is how many records are asked for at once.
	wantKeys = 2048
	// requestTimeout is the timeout of a request, maxAttempts the limit of attempts.
	requestTimeout = time.Second
	maxAttempts    = 12
	// maxRounds is how often a difference is taken before the pull is given up.
	maxRounds = 10
	// roundAfter is how long to wait for intermediate updates.
	roundAfter = time.Second

	// lagFor is how long this member must receive no updates of an origin of which a peer has
	// more: they would have been sent again by then if they were in any ring.
	lagFor = 2 * time.Second
	// jitter keeps members that notice the same from pulling at once.
	jitter = 300 * time.Millisecond
	// maxPullBackoff is the longest time between pulls that change nothing.
	maxPullBackoff = 16 * time.Second
)

// asideBytes bounds the values kept aside. Beyond it, entries are fetched without
// values, which are left to read repair.
var asideBytes = 64 << 20

var (
	errPulling    = errors.New("a transfer is already in progress")
	errBarred     = errors.New("tombstone collection is in progress without the source")
	errPeerGone   = errors.New("the source is gone")
	errPeerSilent = errors.New("the source does not respond")
	errPeerBusy   = errors.New("the source is busy with other transfers, or is behind itself")
	errPeerFrame  = errors.New("the source sent a response that this version cannot decode")
	errPeerAhead  = errors.New("the source receives writes faster than they can be transferred")
)

// reconciler finds and repairs differences between replicas. It pulls from at most one
// peer at a time.
type reconciler struct {
	k      *core
	secret sketch.Secret
	random uint64
	rate   *repair.Limiter // of the first transfer; nil: no limit

	pull *pull // nil if none is under way

	// When to pull.
	turn      int            // index in k.near of the next peer to compare with
	lags      map[uint64]lag // origins that a peer is ahead with
	unequal   map[uint64]int // per peer, digests with an equal vector but different data
	source    uint64         // the next source, when it is due; 0: none
	due       time.Duration
	notBefore time.Duration // not before
	backoff   time.Duration

	serving map[uint64]time.Duration // sessions of peers, and their last request

	in, out  uint64        // bytes of frames
	obsolete uint64        // items dropped as peers had collected their tombstones
	failed   uint64        // pulls
	took     time.Duration // the last successful pull

	items []sketch.Item
	buf   []byte
}

// lag is the local seq of an origin when a peer was found ahead.
type lag struct {
	seq   uint64
	since time.Duration
}

// pull is one reconciliation, from the side that asks.
type pull struct {
	from    uint64
	name    string // of that peer
	session uint64
	began   time.Duration
	done    func(error) // called at the end; or nil
	apart   bool        // records are kept aside and installed atomically

	// The last request, repeated until there is a response.
	asked    request
	waits    bool
	paused   bool // the next request waits for the rate
	askedAt  time.Duration
	tries    int
	round    int
	waiting  time.Duration // start of the wait for intermediate updates; 0: none
	finished bool          // the records of this round are installed

	// Progress of the round.
	cells         int
	parts         int    // of the index; 0: undivided
	next          int    // part
	again         []redo // parts of which more cells are needed
	wants         []uint64
	vectorUnknown bool // the source's vector at its last response is unknown

	// Reported by the source.
	floor, horizon attune.Version
	vector         []dependency // when the comparison began
	need           []dependency // when the last record was read; causal only

	// Records received.
	changes   []attune.Change
	at        map[attune.KeyHash]int // place in changes
	inSegment [replica.Segments][]int
	bytes     int
	obsolete  []sketch.Item // only here, and not above the source's horizon

	differing, applied int
	moved              bool
}

// redo is a part whose cells did not suffice.
type redo struct{ part, cells int }

func (r *reconciler) init(k *core) {
	*r = reconciler{
		k: k, secret: sketchSecret(k.replica), random: k.id,
		lags: make(map[uint64]lag), unequal: make(map[uint64]int), serving: make(map[uint64]time.Duration),
	}
}

// draw returns a random number, which in a simulation is always the same.
func (r *reconciler) draw() uint64 {
	r.random = mix(r.random, 1)
	return r.random
}

func (r *reconciler) upTo(d time.Duration) time.Duration {
	return time.Duration(r.draw() % uint64(d))
}

// sync pulls from p at once. done is called under k.mu when this member has all of p's
// data, or with an error: at once, if a sync is in progress.
func (r *reconciler) sync(p *peer, done func(error)) {
	switch {
	case r.pull != nil && r.pull.done != nil:
		done(errPulling)
	case r.k.gc.bars(p.id):
		done(errBarred)
	default:
		r.begin(p, done, r.k.clock.mono())
	}
}

// onDigest processes a digest of p: equal vectors with different sketches or floors, twice
// in a row, mean that the replicas have diverged.
func (r *reconciler) onDigest(p *peer, now time.Duration) {
	k := r.k
	if !k.synced || p.reportedHash != k.hash || p.floor == k.replica.Floor() && p.cell == k.sketch.Total() || !k.gc.sameHorizon(p) {
		delete(r.unequal, p.id)
		return
	}
	if r.unequal[p.id]++; r.unequal[p.id] >= 2 {
		r.plan(p, now)
	}
}

// tick does the periodic work.
func (r *reconciler) tick(now time.Duration) {
	k := r.k
	if r.pull != nil {
		r.wait(now)
		return
	}
	if !k.synced || len(k.near) == 0 || k.journalBehind() {
		return
	}
	r.turn = (r.turn + 1) % len(k.near)
	if p := k.near[r.turn]; r.lagging(p, now) {
		r.plan(p, now)
	}
	if r.source == 0 || now < r.due {
		return
	}
	p := k.peers[r.source]
	r.source = 0
	// They may have converged.
	if p != nil && r.usable(p, now) && (p.hash != k.hash || p.cell != k.sketch.Total() || p.floor != k.replica.Floor()) {
		r.begin(p, nil, now)
	}
}

func (r *reconciler) usable(p *peer, now time.Duration) bool {
	return p.alive && p.neighbour && p.lastDigest != 0 && now-p.lastDigest <= 3*idleEvery && !r.k.gc.bars(p.id)
}

// lagging reports whether p is ahead with an origin that does not move here, or by more
// than p can send.
func (r *reconciler) lagging(p *peer, now time.Duration) (long bool) {
	if !r.usable(p, now) || p.hash == r.k.hash {
		return false
	}
	for o, h := range p.vv {
		own := r.k.seqOf(o)
		if o == r.k.id || h.seq <= own {
			continue
		}
		if h.seq-own > 2*r.k.ring.holds() {
			long = true // probably more than p's ring holds
		} else if l, ok := r.lags[o]; !ok || l.seq != own {
			r.lags[o] = lag{own, now}
		} else if now-l.since >= lagFor {
			long = true
		}
	}
	return long
}

func (r *reconciler) plan(p *peer, now time.Duration) {
	if r.source == 0 && r.pull == nil && now >= r.notBefore {
		r.source, r.due = p.id, now+r.upTo(jitter)
	}
}

func (r *reconciler) begin(from *peer, done func(error), now time.Duration) {
	clear(r.unequal)
	r.source = 0
	r.pull = &pull{
		from: from.id, name: from.name, session: r.draw(), began: now, done: done,
		apart: r.k.causal && r.k.synced, at: make(map[attune.KeyHash]int),
	}
	r.nextRound(now)
}

// nextRound computes the difference again.
func (r *reconciler) nextRound(now time.Duration) {
	p := r.pull
	if p.round++; p.round > maxRounds {
		r.fail(errPeerAhead, now)
		return
	}
	p.cells, p.parts, p.next, p.waiting, p.finished = firstCells, 0, 0, 0, false
	p.again, p.wants, p.obsolete = nil, nil, nil
	r.step(now)
}

// step sends the next request.
func (r *reconciler) step(now time.Duration) {
	p := r.pull
	q := request{kind: frameWant}
	switch {
	case len(p.wants) > 0:
		q.keys = p.wants[:min(len(p.wants), wantKeys)]
		if p.bytes > asideBytes {
			q.flags |= withoutBytes
		}
		if r.k.causal && p.compared() && len(q.keys) == len(p.wants) {
			q.flags |= withVector // it may be the last
		}
	case len(p.again) > 0:
		q = request{kind: frameCells, parts: p.parts, first: p.again[0].part, count: 1, cells: max(p.again[0].cells, p.cells)}
	case p.parts == 0 && p.next == 0:
		q = request{kind: frameCells, cells: p.cells, flags: withVector}
	case !p.compared():
		q = request{kind: frameCells, parts: p.parts, first: p.next, count: p.parts - p.next, cells: p.cells}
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

func (r *reconciler) ask(now time.Duration) {
	p := r.pull
	p.tries++
	p.askedAt = now
	r.send(p.from, p.asked.kind, p.asked.append(nil))
}

// wait retries, resumes or ends a pull.
func (r *reconciler) wait(now time.Duration) {
	p := r.pull
	source := r.k.peers[p.from]
	switch {
	case source == nil || !source.alive:
		r.fail(errPeerGone, now)
	case p.paused:
		if p.paused = r.rate.Take(0) > digestEvery; !p.paused {
			r.step(now)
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

func (r *reconciler) fail(err error, now time.Duration) {
	p := r.pull
	r.pull = nil
	r.failed++
	r.notBefore = now + jitter + r.upTo(time.Second)
	r.k.log.Info("reconciliation with a peer failed", zap.String("peer", p.name), zap.Error(err))
	if p.done != nil {
		p.done(err)
	}
}

// frame receives a request or response of a reconciliation.
func (r *reconciler) frame(from uint64, kind byte, body []byte) {
	now := r.k.clock.mono()
	if r.k.peers[from] == nil {
		return
	}
	r.in += uint64(len(body))
	if kind == frameCells || kind == frameWant {
		r.serve(from, kind, body, now)
		return
	}
	rd := reader{b: body}
	a, ok := parseAnswer(&rd)
	p := r.pull
	if p == nil || from != p.from || a.session != p.session || a.number != p.asked.number || !p.waits ||
		(kind == frameRecords) != (p.asked.kind == frameWant) {
		return // late, or twice
	}
	p.waits = false
	switch {
	case !ok:
		r.fail(errPeerFrame, now)
		return
	case r.k.gc.bars(from):
		r.fail(errBarred, now)
		return
	case a.flags&isBusy != 0:
		r.fail(errPeerBusy, now)
		return
	case a.flags&hasVector == 0 && p.asked.flags&withVector != 0:
		r.fail(errPeerFrame, now)
		return
	}
	p.floor = max(p.floor, a.floor)
	if a.flags&hasVector != 0 {
		p.need, p.vectorUnknown = a.vector, false
		if kind == frameCellsOf {
			p.vector, p.horizon = a.vector, a.horizon
			r.forget(p.vector)
		}
	}
	if kind == frameCellsOf {
		ok = r.difference(&rd, a.horizon)
	} else {
		ok = r.take(&rd, a.horizon)
	}
	if !ok {
		r.fail(errPeerFrame, now)
		return
	}
	if p.paused = p.done != nil && r.rate.Take(len(body)) > digestEvery; !p.paused {
		r.step(now)
	}
}

// forget drops held updates covered by v, to make room for later ones: the pull
// transfers their effects.
func (r *reconciler) forget(v []dependency) {
	h := &r.k.held
	if !r.pull.apart || h.bytes < heldBytes/2 {
		return
	}
	for _, d := range v {
		for seq := range h.origin[d.origin] {
			if seq <= d.seq {
				h.remove(d.origin, seq)
			}
		}
	}
}
