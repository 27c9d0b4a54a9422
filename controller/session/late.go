package session

import (
	"math"
	"time"

	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/transport/pauses"
	"github.com/attunekv/attune/protocol"
)

// The input that a connection has when a pause ends is late. Its clients may have given up and continued at other
// controllers, so a late write could undo newer ones, and is rejected. But a client does not give up a write with
// noreply, nor would it learn of the rejection. Such a write is executed if the client is still connected.

// Socket is a connection, as far as a session looks at it after a pause.
type Socket interface {
	// Queued returns how many bytes have reached this machine and not the session, and whether the input goes on after
	// them. It may stop counting at InputSize.
	Queued() (bytes int, connected bool)
}

// lateness tracks which part of a connection's input is late.
type lateness struct {
	env     *env.Env
	pauses  *pauses.Detector
	socket  Socket // nil for a session without a connection
	noticed uint64 // the number of pauses that the other fields account for

	until    int64 // a command is late if it begins before this position of the input
	commands int   // so many commands at the beginning of the batch are late
	// keepsNoReply is set if late writes with noreply are executed.
	keepsNoReply bool
	// overrun is set if the socket may have been full. More input, or its end, may then wait at the client's machine. So
	// all input is late, and the session is closed once it has answered what it has.
	overrun bool
}

// hasPeers reports whether clients may have continued at another controller.
func (l *lateness) hasPeers() bool {
	c := l.env.Cluster.Load()
	return c != nil && c.HasPeers()
}

// NoticePauses makes all present input late if the process was paused since the last call. It may be called while the
// session waits for an engine.
func (in Input) NoticePauses(now time.Time) { in.p.markLate(in.p.late.pauses.CountAt(now)) }

// SkipPauses makes a session without input take so many pauses for noticed, and reports whether it has.
func (in Input) SkipPauses(pauses uint64) bool {
	if in.p.work != nil {
		return false
	}
	in.p.late.noticed = max(in.p.late.noticed, pauses)
	return true
}

// markLate makes all present input late, unless that number of pauses was noticed before.
func (p *pipeline) markLate(pauses uint64) {
	if pauses != p.late.noticed {
		Input{p}.MarkLate(pauses)
	}
}

// MarkLate makes all present input late, even if the session has noticed that number of pauses before.
func (in Input) MarkLate(pauses uint64) {
	p, late := in.p, &in.p.late
	late.noticed, late.commands = pauses, p.n
	buffered := p.end - p.start
	if p.big != nil {
		late.commands, buffered = 1, p.bigFilled
	}
	late.until = p.total
	if late.socket == nil {
		return
	}
	queued, connected := late.socket.Queued()
	late.until += int64(queued)
	switch {
	case !late.hasPeers():
		late.keepsNoReply = true
	case late.overrun || buffered+queued >= InputSize:
		late.overrun, late.keepsNoReply, late.until = true, false, math.MaxInt64
	default:
		late.keepsNoReply = connected
	}
}

// EndLate makes all further input timely. It is for a socket that could give only an upper bound of its bytes.
func (in Input) EndLate() {
	if p := in.p; !p.late.overrun {
		p.late.until = min(p.late.until, p.total)
	}
}

// countIfLate is called before a command is parsed.
func (p *pipeline) countIfLate() {
	if p.parsed() < p.late.until {
		p.late.commands = p.n + 1
	}
}

// tooLate reports whether the command at index i of the batch is rejected for a pause that was noticed.
func (p *pipeline) tooLate(i int) bool {
	if i >= p.late.commands {
		return false
	}
	r := &p.work.batch[i]
	kept := r.NoReply() && p.late.keepsNoReply
	return mayWrite(r) && !kept
}

// tooLateNow is like tooLate, but reads the clock, and so notices a pause that has ended just now.
func (p *pipeline) tooLateNow(i int) bool {
	p.markLate(p.late.pauses.Count())
	return p.tooLate(i)
}

// timelyEnd returns the index of the next command that is too late, or else the end of the batch.
func (p *pipeline) timelyEnd() int {
	for i := p.next; i < p.n; i++ {
		if mayWrite(&p.work.batch[i]) {
			p.markLate(p.late.pauses.Count())
			break
		}
	}
	for i := p.next; i < min(p.late.commands, p.n); i++ {
		if p.tooLate(i) {
			return i
		}
	}
	return p.n
}

func mayWrite(r *protocol.Request) bool { return r.Kind == protocol.Op && !shard.OnlyReads(&r.Op) }
