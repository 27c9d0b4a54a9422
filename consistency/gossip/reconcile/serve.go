package reconcile

import (
	"slices"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/sketch"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/index"
)

const (
	// servedAtOnce limits the pulls that are served concurrently; further ones are rejected as busy. servedFor is how
	// long an idle pull counts against that limit.
	servedAtOnce = 4
	servedFor    = 3 * time.Second
	// lookahead is how many records are prefetched together.
	lookahead = 32
	// recordsBytes limits the size of the records in a response. The last record may exceed it.
	recordsBytes = 256 << 10

	cellBytes = 26 // the typical size of a cell on the wire
	itemBytes = 16
)

// served is a pull of a peer. It only saves work: a request can be answered without the earlier ones.
type served struct {
	last time.Duration // when its last request arrived
	// The listing must not be older than the vector that the peer adopts. number is that of the CELLS that asked for it.
	number  uint64
	vector  []wire.Dependency
	listing listing
}

// serve is Step for a request. It answers a request for several parts with the first one.
func (r *Reconciler) serve(from uint64, kind byte, body []byte, now time.Duration) (done bool) {
	q, ok := parseRequest(kind, body)
	if !ok {
		r.state.Log.Warn("a peer sent an unknown request: do all controllers run one version?")
		return true
	}
	to := wire.FrameCellsOf
	if kind == wire.FrameWant {
		to = wire.FrameRecords
	}
	a := answer{session: q.session, number: q.number, floor: r.state.Replica.Index.Floor(), horizon: r.state.Replica.Index.Collected()}
	// A member in the initial sync of a causal cluster has records from different times, and a member that was absent
	// may have items that its peers have deleted. Neither may be a source.
	copying := r.state.Causal && !r.state.Synced
	s := r.admit(q.session, now)
	if s == nil || copying || r.Collector.Lagging() {
		a.flags = isBusy
		r.send(from, to, a.append(nil))
		return true
	}
	if q.flags&withVector != 0 {
		a.flags, a.vector = hasVector, r.vectorFor(s, &q)
	}
	b := a.append(nil)
	switch {
	case kind == wire.FrameWant:
		b = r.records(b, &q)
	case q.parts == 0:
		cells := r.state.Cells()
		b = appendCells(b, cells[0].Count, cells[:max(min(q.cells, len(cells)), 1)])
	case q.first < q.parts:
		at := partAt(q.first, q.parts)
		if !r.list(&s.listing, at.span) {
			return false
		}
		b = r.appendPart(b, s.listing.items[at.sub], q.cells)
	}
	r.noteProgress(&q)
	if q.transfers() {
		r.stats.Sent += uint64(len(b))
	}
	r.send(from, to, b)
	return true
}

// vectorFor returns the vector for the response to q.
func (r *Reconciler) vectorFor(s *served, q *request) []wire.Dependency {
	if q.kind == wire.FrameWant {
		return r.state.Vector()
	}
	if q.parts == 0 || q.number != s.number {
		// Some records may be of changes that are not in the journal yet, which this member would lose in a crash. So the
		// vector does not include them; at the causal level the receiver waits for their updates.
		s.number, s.vector = q.number, r.state.Reported()
		s.listing.forget()
	}
	return s.vector
}

// admit returns the pull of a session, or nil if it may not be served.
func (r *Reconciler) admit(session uint64, now time.Duration) *served {
	r.forgetIdle(now)
	if r.serving[session] == nil {
		if len(r.serving) >= servedAtOnce {
			return nil
		}
		r.serving[session] = new(served)
	}
	r.serving[session].last = now
	return r.serving[session]
}

// forgetIdle forgets the pulls of peers that have ended.
func (r *Reconciler) forgetIdle(now time.Duration) {
	for session, s := range r.serving {
		if now-s.last > servedFor {
			s.listing.forget()
			delete(r.serving, session)
		}
	}
}

// send sends a frame of a pull, on another connection than updates, so as not to delay
// them.
func (r *Reconciler) send(to uint64, kind byte, body []byte) {
	if r.net.Send(to, cluster.Calls, kind, body) {
		r.stats.Out += uint64(len(body))
	}
}

// records appends the requested records, as many as fit into a response.
func (r *Reconciler) records(b []byte, q *request) []byte {
	start := len(b)
	for i := 0; i < len(q.keys) && len(b)-start < recordsBytes; i++ {
		if i%lookahead == 0 {
			r.prefetch(q.keys[i:min(i+lookahead, len(q.keys))])
		}
		if i == lookahead { // the other records are probably like these
			expected := min((len(b)-start)/i*len(q.keys), recordsBytes)
			b = slices.Grow(b, expected+expected/16)
		}
		at := len(b)
		b = append(b, 0)
		r.buf = r.state.Replica.Fetch(q.keys[i], r.buf, func(h replica.Held) {
			b[at]++
			b = wire.AppendEntry(b, &h, q.flags&withoutBytes != 0)
		})
	}
	return b
}

// prefetch loads the records of keys into the processor's cache, as misses there are most of the cost of a response.
func (r *Reconciler) prefetch(keys []uint64) {
	for step := range index.PrefetchSteps {
		for _, key := range keys {
			r.state.Replica.Prefetch(attune.KeyHash{key, key}, step) // a key has all the bits that locate an entry
		}
	}
}

// appendPart appends a part as that many cells, or as a list if cells is 0 or the list is not larger.
func (r *Reconciler) appendPart(b []byte, items []sketch.Item, cells int) []byte {
	if cells == 0 || itemBytes*len(items) <= cellBytes*cells {
		return appendList(b, items)
	}
	return appendCells(b, int64(len(items)), r.cellsOf(items, cells))
}

// cellsOf returns the first n cells of a set.
func (r *Reconciler) cellsOf(items []sketch.Item, n int) []sketch.Cell {
	s := sketch.New(r.secret, 0, n)
	for _, it := range items {
		s.Insert(it)
	}
	return s.Cells()
}
