package route

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune/internal/transport/wire"
)

// holderState is the state of a peer, as derived from its responses.
//
// A request that the network delivers seconds late must not be executed: its client has received "outcome unknown", and
// other clients may have written since. Wall clocks may be wrong, so a deadline is given in milliseconds since the
// start of the receiver's process, or 0 for no deadline. Each response carries the current value of that clock. The
// delay of the response can make the sender's deadline too early, but never too late.
type holderState struct {
	process  uint64    // random id of the peer's process; a clock is valid for one process only
	started  time.Time // upper bound on that process's start, by the local clock
	measured time.Time // when started was set
	stopping time.Time // when the peer last reported that it is stopping
}

// The receiver's verdicts on a forwarded request. All except verdictExecuted mean that it was not executed.
const (
	verdictExecuted = iota
	verdictUnknownClock
	verdictLate
	verdictStopping
)

// stoppingFor is how long a controller ranks below the ready holders after it has responded that it is stopping.
const stoppingFor = 5 * time.Second

// clockAge is the age at which the estimate of a peer's clock is replaced even by a less precise one. At six times that
// age the estimate is no longer used, because clocks drift.
const clockAge = 10 * time.Second

// holderStates implements the sender's and the receiver's side of the deadlines that [holderState] describes.
type holderStates struct {
	own holderState

	mu sync.Mutex
	of map[uint64]holderState // by controller id; guarded by mu
}

func newHolderStates() holderStates {
	return holderStates{own: holderState{process: rand.Uint64() | 1, started: time.Now()}, of: make(map[uint64]holderState)}
}

func (h *holderStates) get(id uint64) holderState {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.of[id]
}

// stops reports whether a controller recently responded that it is stopping. Membership gossip reports this only later,
// and a write that is in transit when the controller stops has an unknown outcome.
func (h *holderStates) stops(id uint64) bool {
	at := h.get(id).stopping
	return !at.IsZero() && time.Since(at) < stoppingFor
}

// fitnessAfterStop ranks one of the holders of a shard that has recently responded that it is stopping. In a rolling restart,
// only the last one to say so still is, and the others are better.
func (h *holderStates) fitnessAfterStop(id uint64, holders []uint64) fitness {
	last := slices.MaxFunc(holders, func(a, b uint64) int { return h.get(a).stopping.Compare(h.get(b).stopping) })
	if id == last {
		return stopping
	}
	return notReady
}

// holderDeadline returns the deadline for a holder: the sender's deadline less a fifth of the remaining time. So the
// holder's own error arrives in time, and a holder that hangs costs less than op-timeout.
func holderDeadline(deadline time.Time) time.Time { return deadline.Add(-time.Until(deadline) / 5) }

// appendDeadline appends the header of a request to a controller: its process id, and the deadline by its clock.
func (h *holderStates) appendDeadline(ctx context.Context, b []byte, to uint64) []byte {
	st := h.get(to)
	switch deadline, ok := ctx.Deadline(); {
	case !ok:
		return append(b, 0, 0)
	case time.Since(st.measured) > 6*clockAge:
		return append(b, 0, 1) // process 0 never matches, so the peer responds only with its clock
	default:
		return binary.AppendUvarint(binary.AppendUvarint(b, st.process), uint64(max(holderDeadline(deadline).Sub(st.started).Milliseconds(), 1)))
	}
}

// admit decodes the header that appendDeadline wrote. The deadline is zero if the request has none.
func (h *holderStates) admit(r *wire.Reader) (deadline time.Time, verdict byte) {
	switch process, ms := r.Uvarint(), r.Uvarint(); {
	case ms == 0:
	case process != h.own.process:
		verdict = verdictUnknownClock
	default:
		deadline = h.own.started.Add(time.Duration(ms) * time.Millisecond)
	}
	return deadline, verdict
}

// appendVerdict appends the header of a response: the id of this process, its clock, and the verdict.
func (h *holderStates) appendVerdict(b []byte, verdict byte) []byte {
	b = binary.AppendUvarint(b, h.own.process)
	return append(binary.AppendUvarint(b, uint64(time.Since(h.own.started).Milliseconds())), verdict)
}

// note decodes the header that appendVerdict wrote, updates the state of the peer, and returns the verdict.
func (h *holderStates) note(from uint64, r *wire.Reader) uint64 {
	process, ms, verdict, now := r.Uvarint(), r.Uvarint(), r.Uvarint(), time.Now()
	h.mu.Lock()
	defer h.mu.Unlock()
	st, started := h.of[from], now.Add(-time.Duration(ms)*time.Millisecond)
	if process != st.process || started.Before(st.started) || now.Sub(st.measured) > clockAge {
		st = holderState{process: process, started: started, measured: now, stopping: st.stopping}
	}
	if verdict == verdictStopping {
		st.stopping = now
	}
	h.of[from] = st
	return verdict
}
