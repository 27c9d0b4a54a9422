package gossip

import (
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
)

const (
	// missingAfter is how long a gap in the updates may last before it is requested, and the
	// interval of retries.
	missingAfter = 2 * digestEvery
	// fetchAfter is how long to wait for the changes that a response depends on before
	// requesting them from the owner; it doubles with each retry.
	fetchAfter = 10 * time.Millisecond
	// probeUpdates is how many of the last changes are requested then, and probeEvery how often
	// while they have not arrived.
	probeUpdates = 4
	probeEvery   = missingAfter / 2
	// missingBytes is the approximate size of a response to a request for updates.
	missingBytes = 1 << 20
	// maxSpans is how many gaps of an origin are asked for at a time.
	maxSpans = 256
	// lostAfter is how long updates wait for earlier ones that no member has any more.
	lostAfter = 10 * time.Second
)

// span is updates of one origin.
type span struct{ origin, first, last uint64 }

// gaps are the missing updates of p's origin before those that are held; none if the
// next one is here, and waits for another origin.
func (k *core) gaps(p *progress) (spans []span) {
	next := p.seq + 1
	for _, seq := range slices.Sorted(maps.Keys(k.held.origin[p.origin])) {
		switch {
		case seq == p.seq+1:
			return nil
		case seq > next && len(spans) < maxSpans:
			spans = append(spans, span{p.origin, next, seq - 1})
		}
		next = max(next, seq+1)
	}
	return spans
}

// askMissing requests the updates in gaps, which packet loss or a broken connection
// left. Retransmission by timeout would fill them, too, but later and with more traffic.
func (k *core) askMissing(now time.Duration) {
	asks := make(map[uint64][]span)
	// Sorted, to keep simulations deterministic.
	for _, origin := range slices.Sorted(maps.Keys(k.held.origin)) {
		p := k.reach(origin)
		switch {
		case k.held.has(origin, p.seq+1): // it waits for another origin
			p.overtaken, p.asked = 0, 0
			continue
		case p.overtaken == 0 || p.moved >= p.overtaken:
			p.overtaken, p.asked = max(now, 1), 0
			continue
		case now-max(p.overtaken, p.asked) < missingAfter:
			continue
		}
		spans := k.gaps(p)
		if len(spans) == 0 {
			continue
		}
		from := k.sourceOf(&spans[0], p.asks, now)
		if from == nil {
			if now-p.overtaken > lostAfter {
				k.giveUp(p)
			}
			continue
		}
		p.asked = now
		p.asks++
		asks[from.id] = append(asks[from.id], spans...)
	}
	for _, id := range slices.Sorted(maps.Keys(asks)) {
		k.env.send(id, cluster.Control, frameMissing, appendSpans(nil, asks[id]))
	}
}

// requestUpdates asks a member for the missing changes up to deps. It skips origins
// whose updates are still arriving. Those after the last one received may only be late, and a copy of
// all for each waiting command would congest the connection for good. So it asks for the last few,
// whose arrival shows any gap before them.
func (k *core) requestUpdates(from uint64, deps []dependency) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if p := k.peers[from]; len(deps) == 0 && p != nil {
		deps = []dependency{{from, p.vv[from].seq}} // by its last digest
	}
	now := k.clock.mono()
	var spans []span
	for _, d := range deps {
		p := k.reach(d.origin)
		if p.seq >= d.seq || now-p.moved < fetchAfter || p.seq < p.probe && now-p.probed < probeEvery {
			continue
		}
		p.probe, p.probed = d.seq, now
		spans = append(spans, k.gaps(p)...)
		last := p.seq
		for seq := range k.held.origin[d.origin] {
			last = max(last, seq)
		}
		if last < d.seq {
			spans = append(spans, span{d.origin, d.seq + 1 - min(d.seq-last, probeUpdates), d.seq})
		}
	}
	if len(spans) > 0 {
		k.env.send(from, cluster.Control, frameMissing, appendSpans(nil, spans))
	}
}

// sourceOf is the member to request updates from: in turns their origin and other neighbours that
// have them, as one of them may be unreachable. Nil: none has them.
func (k *core) sourceOf(s *span, turn int, now time.Duration) *peer {
	var have []*peer
	for _, p := range k.near {
		switch {
		case !p.alive || p.lastDigest == 0 || now-p.lastDigest > 2*idleEvery:
		case p.id == s.origin:
			have = slices.Insert(have, 0, p)
		case p.vv[s.origin].seq >= s.first:
			have = append(have, p)
		}
	}
	if len(have) == 0 {
		return nil
	}
	return have[turn%len(have)]
}

// giveUp drops held updates whose predecessors were lost with their origin: they can
// never be applied, and would occupy the buffer for ever. If the origin was only
// unreachable, it retransmits them all.
func (k *core) giveUp(p *progress) {
	waiting := k.held.origin[p.origin]
	k.log.Warn("dropped updates whose dependencies no reachable controller has: if their origin is gone, they are lost", zap.Int("updates", len(waiting)))
	for seq := range waiting {
		k.held.remove(p.origin, seq)
	}
}

// missing receives a MISSING frame, a request for updates, and sends those in the ring, in the
// order in which they took effect here.
func (k *core) missing(from uint64, body []byte) {
	p := k.peers[from]
	spans, ok := parseSpans(body)
	if !ok || p == nil || k.env.congested(from) {
		return
	}
	wanted := make(map[uint64][]span)
	for _, s := range spans {
		wanted[s.origin] = append(wanted[s.origin], s)
	}
	// The updates of an origin are in the ring in their order, and the spans in theirs.
	left, pos := len(wanted), k.sendable()
	for ; left > 0 && pos > k.ring.first; pos-- {
		u := k.ring.at(pos - 1)
		if of := wanted[u.origin]; len(of) > 0 && u.seq == of[0].first {
			left--
		}
	}
	for sent := 0; pos < k.sendable() && sent < missingBytes; {
		var frame []byte
		var prev update
		for ; pos < k.sendable() && len(frame) < frameBytes; pos++ {
			u := k.ring.at(pos)
			of, asked := wanted[u.origin]
			if !asked {
				continue
			}
			for len(of) > 0 && of[0].last < u.seq {
				of = of[1:]
			}
			if wanted[u.origin] = of; len(of) == 0 || u.seq < of[0].first {
				continue
			}
			if frame == nil {
				frame = append(make([]byte, 0, 1<<10), 0)
			}
			frame = appendUpdate(frame, prev, u)
			prev = u
		}
		if frame != nil && !k.env.send(p.id, cluster.Log, frameUpdates, frame) {
			return // it asks again
		}
		sent += len(frame)
		k.sent += uint64(len(frame))
	}
}
