package reconcile

import (
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/sketch"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/replica"
)

const (
	// servedAtOnce limits the pulls that are served concurrently; further ones are rejected as busy. servedFor is how
	// long an idle pull counts against that limit.
	servedAtOnce = 4
	servedFor    = 3 * time.Second
	// maxScan limits the index entries scanned per response, unless the first part has more. Such a scan takes some
	// milliseconds, during which writes wait.
	maxScan = 16 << 10
	// recordsBytes limits the size of the records in a response. The last record may exceed it.
	recordsBytes = 256 << 10

	cellBytes = 26 // the typical size of a cell on the wire
	itemBytes = 16
)

// part is one of 2^n partitions of the index: some segments, or the entries of one
// segment whose keys share their lowest bits. Both sides can scan it without a cursor,
// which changes of the index would invalidate.
type part struct {
	first, end int // segments
	sub, mask  uint64
}

func partAt(i, parts int) part {
	if n := replica.Segments / parts; n > 0 {
		return part{first: i * n, end: (i + 1) * n}
	}
	split := parts / replica.Segments
	return part{first: i / split, end: i/split + 1, sub: uint64(i % split), mask: uint64(split - 1)}
}

// partsOf is the number of parts for an index of that size.
func partsOf(entries int64) int {
	parts := 1
	for entries/int64(parts) > maxScan/2 && parts < maxParts {
		parts *= 2
	}
	return parts
}

func (p part) has(key uint64) bool { return key&p.mask == p.sub }

// walk calls fn for the entries of a part, and returns how many it looked at. fn
// must not call the replica.
func (r *Reconciler) walk(p part, fn func(it sketch.Item)) (looked int) {
	for s := p.first; s < p.end; s++ {
		r.state.Replica.Each(s, func(h attune.KeyHash, m replica.Mark) {
			looked++
			if key := state.SketchKey(h); p.has(key) {
				fn(sketch.Item{Key: key, Mark: uint64(m)})
			}
		})
	}
	return looked
}

// serve responds to a request of a pull. It keeps no state but the session ids: a
// repeated or late request is served from the current data.
func (r *Reconciler) serve(from uint64, kind byte, body []byte, now time.Duration) {
	q, ok := parseRequest(kind, body)
	if !ok {
		r.state.Log.Warn("a peer sent an unknown request: do all controllers run one version?")
		return
	}
	to := wire.FrameCellsOf
	if kind == wire.FrameWant {
		to = wire.FrameRecords
	}
	a := answer{session: q.session, number: q.number, floor: r.state.Replica.Floor(), horizon: r.state.Replica.Collected()}
	// A member in the initial sync of a causal cluster has records from different times, and a member that was absent
	// may have items that its peers have deleted. Neither may be a source.
	copying := r.state.Causal && !r.state.Synced
	if !r.admit(q.session, now) || copying || r.Collector.Lagging() {
		a.flags = isBusy
		r.send(from, to, a.append(nil))
		return
	}
	if q.flags&withVector != 0 {
		// Some records may be of changes that are not in the journal yet, which this member
		// would lose in a crash. So the vector does not include them; at the causal level the
		// receiver waits for their updates.
		a.flags, a.vector = hasVector, r.state.Reported()
		if kind == wire.FrameWant {
			a.vector = r.state.Vector()
		}
	}
	b := a.append(make([]byte, 0, 4<<10))
	switch {
	case kind == wire.FrameWant:
		b = r.records(b, &q)
	case q.parts == 0:
		cells := r.state.Cells()
		b = appendCells(b, cells[0].Count, cells[:max(min(q.cells, len(cells)), 1)])
	default:
		b = r.parts(b, &q)
	}
	r.send(from, to, b)
}

// admit reports whether a pull may be served.
func (r *Reconciler) admit(session uint64, now time.Duration) bool {
	for s, last := range r.serving {
		if now-last > servedFor {
			delete(r.serving, s)
		}
	}
	if _, known := r.serving[session]; !known && len(r.serving) >= servedAtOnce {
		return false
	}
	r.serving[session] = now
	return true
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
	for start := len(b); len(q.keys) > 0 && len(b)-start < recordsBytes; q.keys = q.keys[1:] {
		at := len(b)
		b = append(b, 0)
		r.buf = r.state.Replica.Fetch(q.keys[0], r.buf, func(h replica.Held) {
			b[at]++
			b = wire.AppendEntry(b, &h, q.flags&withoutBytes != 0)
		})
	}
	return b
}

// parts appends the requested parts, as many as fit into a response. Each is encoded as cells, or as a list if the
// list is not larger.
func (r *Reconciler) parts(b []byte, q *request) []byte {
	looked := 0
	end := min(q.first+q.count, q.parts)
	for i, start := q.first, len(b); i < end && len(b)-start < wire.FrameBytes && looked < maxScan; i++ {
		items := r.items[:0]
		looked += r.walk(partAt(i, q.parts), func(it sketch.Item) { items = append(items, it) })
		r.items = items
		if q.cells == 0 || itemBytes*len(items) <= cellBytes*q.cells {
			b = appendList(b, items)
		} else {
			b = appendCells(b, int64(len(items)), r.cellsOf(items, q.cells))
		}
	}
	return b
}

// cellsOf returns the first n cells of a set.
func (r *Reconciler) cellsOf(items []sketch.Item, n int) []sketch.Cell {
	s := sketch.New(r.secret, 0, n)
	for _, it := range items {
		s.Insert(it)
	}
	return s.Cells()
}
