package spread

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/internal/report/loss"
)

const (
	// MissingAfter is how long a gap in the updates may last before it is requested, and the
	// interval of retries.
	MissingAfter = 2 * peers.DigestEvery
	// FetchAfter is how long to wait for the changes that a response depends on before
	// requesting them from the owner; it doubles with each retry.
	FetchAfter = 10 * time.Millisecond
	// probeUpdates is how many of the newest changes Request asks for. probeEvery is the interval at which it may ask
	// again while they have not arrived.
	probeUpdates = 4
	probeEvery   = MissingAfter / 2
	// missingBytes is the approximate size of a response to a request for updates.
	missingBytes = 1 << 20
	// maxSpans is how many gaps of an origin are asked for at a time.
	maxSpans = 256
	// LostAfter is how long updates are held for predecessors that no reachable neighbour has.
	LostAfter = 10 * time.Second
)

// span is a range of updates of one origin, including first and last.
type span struct{ origin, first, last uint64 }

// gap is the state of requests for one origin's updates.
type gap struct {
	// noticed is when a gap was noticed, 0 if there is none; asked is when the missing updates were
	// last requested, and asks how often.
	noticed, asked time.Duration
	asks           int
	// probe is the seq of the newest update that Request asked for although no gap showed its loss. probed is the
	// time of that request.
	probe  uint64
	probed time.Duration
}

func (s *Spreader) gap(origin uint64) *gap {
	if s.gaps[origin] == nil {
		s.gaps[origin] = new(gap)
	}
	return s.gaps[origin]
}

// missing returns the gaps before an origin's held updates. It returns none if the origin's next update is held, and
// only waits for an update of another origin.
func (s *Spreader) missing(origin uint64) (spans []span) {
	next, some := s.state.Gaps(origin)
	if !some || s.state.Holds(origin, s.state.Seq(origin)+1) {
		return nil
	}
	bySeq := func(a, b state.Span) int { return cmp.Compare(a.First, b.First) }
	for _, held := range slices.SortedFunc(s.state.Held(origin), bySeq) {
		if held.First > next && len(spans) < maxSpans {
			spans = append(spans, span{origin, next, held.First - 1})
		}
		next = max(next, held.Last+1)
	}
	return spans
}

// askMissing requests the updates in gaps, which packet loss or a broken connection
// left. Retransmission by timeout would fill them, too, but later and with more traffic.
func (s *Spreader) askMissing(now time.Duration) {
	asks := make(map[uint64][]span)
	for _, origin := range s.state.HeldOrigins() {
		g := s.gap(origin)
		switch {
		case s.state.Holds(origin, s.state.Seq(origin)+1): // the next update waits for another origin
			g.noticed, g.asked = 0, 0
			continue
		case g.noticed == 0 || s.state.Moved(origin) >= g.noticed:
			g.noticed, g.asked = max(now, 1), 0
			continue
		case now-max(g.noticed, g.asked) < MissingAfter:
			continue
		}
		spans := s.missing(origin)
		if len(spans) == 0 {
			continue
		}
		from := s.sourceOf(&spans[0], g.asks, now)
		if from == nil {
			if now-g.noticed > LostAfter {
				s.giveUp(origin)
			}
			continue
		}
		g.asked = now
		g.asks++
		asks[from.ID] = append(asks[from.ID], spans...)
	}
	for _, id := range slices.Sorted(maps.Keys(asks)) {
		s.net.Send(id, cluster.Control, wire.FrameMissing, appendSpans(nil, asks[id]))
	}
}

// Request asks a member for the missing changes up to deps. It skips origins whose updates are still arriving. The
// updates after the last one received may merely be late, and a copy of all of them for each waiting command would
// congest the connection permanently. So it asks only for the last few, whose arrival reveals any gap before them.
func (s *Spreader) Request(from uint64, deps []wire.Dependency) {
	if p := s.peers.ByID[from]; len(deps) == 0 && p != nil {
		deps = []wire.Dependency{{Origin: from, Seq: p.Has(from)}} // all that its last digest reported
	}
	now := s.state.Clock.Mono()
	var spans []span
	for _, d := range deps {
		g, last := s.gap(d.Origin), s.state.Seq(d.Origin)
		justProbed := last < g.probe && now-g.probed < probeEvery
		if last >= d.Seq || now-s.state.Moved(d.Origin) < FetchAfter || justProbed {
			continue
		}
		g.probe, g.probed = d.Seq, now
		spans = append(spans, s.missing(d.Origin)...)
		for held := range s.state.Held(d.Origin) {
			last = max(last, held.Last)
		}
		if last < d.Seq {
			spans = append(spans, span{d.Origin, d.Seq + 1 - min(d.Seq-last, probeUpdates), d.Seq})
		}
	}
	if len(spans) > 0 {
		s.net.Send(from, cluster.Control, wire.FrameMissing, appendSpans(nil, spans))
	}
}

// sourceOf returns the member to request updates from, or nil if no responsive neighbour has them. It rotates among
// their origin and the other neighbours that have them, as any one of these may be unreachable.
func (s *Spreader) sourceOf(wanted *span, turn int, now time.Duration) *peers.Peer {
	var have []*peers.Peer
	for _, p := range s.peers.Near {
		switch {
		case !responsive(p, now):
		case p.ID == wanted.origin:
			have = slices.Insert(have, 0, p)
		case p.Has(wanted.origin) >= wanted.first:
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
func (s *Spreader) giveUp(origin uint64) {
	n := s.state.DropHeld(origin)
	s.state.Log.Warn("dropped updates whose dependencies no reachable controller has: if their origin is gone, they are lost", loss.Unreplicated.Field(), zap.Int("updates", n))
}

// Step receives a MISSING frame of a peer, a request for updates, and sends those in the ring, in the
// order in which they took effect here.
func (s *Spreader) Step(from uint64, body []byte) {
	spans, ok := parseSpans(body)
	if !ok || s.net.Congested(from) {
		return
	}
	wanted := make(map[uint64][]span)
	for _, sp := range spans {
		wanted[sp.origin] = append(wanted[sp.origin], sp)
	}
	// The ring and the spans both list the updates of an origin in order.
	pos := s.state.Sendable()
	for origin, of := range wanted {
		pos = min(pos, s.find(origin, of[0].first))
	}
	isWanted := func(origin, seq, _ uint64) bool {
		of := wanted[origin]
		for len(of) > 0 && of[0].last < seq {
			of = of[1:]
			wanted[origin] = of
		}
		return len(of) > 0 && seq >= of[0].first
	}
	defer s.forgetFrames()
	for sent := 0; sent < missingBytes; {
		f := s.encode(pos, 0, isWanted)
		if f.empty() || !s.send(from, f) {
			return // the peer asks again for any that are left
		}
		sent += f.size()
		pos = f.next
	}
}

// appendSpans appends the body of a MISSING frame: a uvarint count and then, for each span, origin u64, first
// uvarint, and last-first uvarint.
func appendSpans(b []byte, spans []span) []byte {
	b = binary.AppendUvarint(b, uint64(len(spans)))
	for _, s := range spans {
		b = binary.LittleEndian.AppendUint64(b, s.origin)
		b = binary.AppendUvarint(b, s.first)
		b = binary.AppendUvarint(b, s.last-s.first)
	}
	return b
}

func parseSpans(b []byte) (spans []span, ok bool) {
	r := wire.NewReader(b)
	for range r.Count(10) {
		s := span{r.U64(), r.Uvarint(), 0}
		s.last = s.first + r.Uvarint()
		r.Bad = r.Bad || s.last < s.first
		spans = append(spans, s)
	}
	return spans, r.End()
}
