package gossip

import (
	"encoding/binary"
	"math"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/roster"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/internal/resource/sleep"
	peerwire "github.com/attunekv/attune/internal/transport/wire"
)

// Tombstone collection waits for members that have stopped with their data. A member that started later, or was cut off,
// has missed the announcement, and would take such a member for absent, or not know of it. So the members that know
// repeat it to their neighbours.

const repeatStopsEvery = time.Second

// repeatStops sends the stopped members to the neighbours.
func (e *Engine) repeatStops(stopped []roster.Stop) {
	body := appendStops(nil, stopped, e.clock.Mono())
	for _, p := range e.core.Status().Peers {
		if p.Alive && p.Heard >= 0 {
			e.cluster.Send(p.ID, cluster.Control, wire.FrameStopped, body)
		}
	}
}

// learnStops receives a wire.FrameStopped.
func (e *Engine) learnStops(_ uint64, body []byte) {
	e.membership.mu.Lock()
	defer e.membership.mu.Unlock()
	for _, m := range parseStops(body, e.clock.Mono()) {
		if e.membership.roster.AddStop(m) {
			sleep.Wake(e.changed)
		}
	}
}

// appendStops appends a uvarint count and then, for each member, id u64, the milliseconds since its stop as a uvarint,
// and its name with a length.
func appendStops(b []byte, stopped []roster.Stop, now time.Duration) []byte {
	b = binary.AppendUvarint(b, uint64(len(stopped)))
	for _, m := range stopped {
		b = binary.LittleEndian.AppendUint64(b, m.ID)
		b = binary.AppendUvarint(b, uint64((now - m.Since).Milliseconds()))
		b = peerwire.AppendSized(b, m.Name)
	}
	return b
}

// parseStops reads what appendStops wrote. It returns nil if that is damaged.
func parseStops(b []byte, now time.Duration) (stopped []roster.Stop) {
	const oldest = math.MaxInt64 / 2 / uint64(time.Millisecond)
	r := wire.NewReader(b)
	for range r.Limited(roster.MaxStopped) {
		id, ago, name := r.U64(), r.Uvarint(), r.Sized()
		r.Check(ago <= oldest)
		stopped = append(stopped, roster.Stop{ID: id, Name: string(name), Since: now - time.Duration(ago)*time.Millisecond})
	}
	if !r.End() {
		return nil
	}
	return stopped
}
