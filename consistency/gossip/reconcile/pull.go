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
)

const (
	// wantKeys limits the records that are asked for at once.
	wantKeys = 2048
	// requestTimeout is how long the source may be silent before requests are repeated, maxAttempts the limit of attempts.
	requestTimeout = time.Second
	maxAttempts    = 12
	// maxRounds is how often the difference is computed before the pull fails.
	maxRounds = 10
	// roundAfter is how long to wait for the next of the intermediate updates.
	roundAfter = time.Second
)

var (
	errPeerGone   = errors.New("the source is gone")
	errPeerSilent = errors.New("the source does not respond")
	errPeerBusy   = errors.New("the source is busy with other transfers, or is behind itself")
	errPeerFrame  = errors.New("the source sent a response that this version cannot decode")
	errPeerAhead  = errors.New("the source receives writes faster than they can be transferred")
)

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

	parts   int // how many parts the index has; 0 until the first response, and then the same in all rounds
	fitting int // how many records are asked for at once: about those that fit into a response

	window    window
	paused    bool // see mustPause
	hasValues bool // the source has sent values along with its records
	round     int
	waiting   time.Duration // when the wait for intermediate updates began, or last made progress; 0: none
	lacking   uint64        // how many updates were not applied at that time
	finished  bool          // the records of this round are installed

	// Progress of the round.
	search        search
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
	p.search = newSearch()
	p.waiting, p.finished = 0, false
	p.local.forget()
	p.wants, p.obsoleteRules = nil, nil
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
	case p.search.stage == comparingWhole:
		return p.search.wholeRequest(), idle
	case len(p.wants) > 0:
		return r.nextWant()
	case p.search.hasParts():
		return p.search.nextPart(), true
	}
	return request{kind: wire.FrameWant, flags: withVector}, idle && p.vectorUnknown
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
	mayBeLast := len(p.wants)+len(p.window.open) == 0 && !p.search.hasParts()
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
