package session

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/protocol"
)

// Received is called when n bytes were read into Space.
func (s *Session) Received(n int) {
	s.exec.ExpireBarriers()
	s.filled(n)
	if s.unread { // further reads would hide that the socket was full
		s.Input().NoticePauses(time.Now())
	}
}

// AwaitClient is called when the session waits for its client: to read so many unsent bytes or, if there are none, to send
// more. The session gives up the memory that it does not need meanwhile, and charges the rest to the budget.
func (s *Session) AwaitClient(unsent int) {
	if unsent > 0 {
		s.holdForClient(unsent)
		return
	}
	if s.n == 0 {
		s.exec.Release()
	}
	s.compact()
}

// Step parses and executes what was received. It returns WantInput only when no complete command is left. now is the
// approximate time, and reader is that of the calling event loop, or nil.
func (s *Session) Step(now time.Time, reader *kvadapter.LoopReader) Want {
	s.exec.Reader = reader
	w := s.advance(now)
	s.tally.flushCounts(s.counts) // a client that has its response may ask for stats on another connection
	if s.probe.On() {
		s.probe.Flush()
		if w == WantAnswer {
			s.probe.Await(s.waitsFor(), s.currentOp())
		}
	}
	switch {
	case w == WantMore:
		s.dispatch.pass.Exit()
	case w != WantAnswer:
		s.dispatch.pass.Exit()
		s.dispatch.forgetShard()
		s.ticket.AwaitClient(now)
	case s.pending == waitUpload:
		s.dispatch.pass.Exit()
		s.ticket.LeaveWorkspace(now)
		s.holdForClient(0)
	case s.pending == waitAdmission, s.pending == waitWorkspace:
		s.dispatch.pass.Exit() // a session that waits in a queue must not keep the gate from closing
		s.awaitEngine(now)
	default:
		s.ticket.Started(now)
		s.awaitEngine(now)
	}
	return w
}

// advance implements Step, except for leaving the gate and the queues.
func (s *Session) advance(now time.Time) Want {
	if s.work == nil {
		return WantInput
	}
	s.exec.Turn = now
	if s.conf != s.env.InUse() {
		s.configure()
	}
	if s.probe.On() {
		s.probe.Step(now)
	}
	if kind := s.pending; kind != waitNothing {
		s.answered()
		if kind == waitWorkspace && s.resumeWide() {
			return WantMore
		}
	}
	for {
		if !s.gathering {
			if w := s.run(); w != WantInput {
				return w
			}
			if s.dismissal != nil {
				s.out.grew(append(s.out.buf, s.dismissal.line...))
				return WantClose
			}
			if s.closing || s.dispatch.disconnect {
				return WantClose
			}
		}
		if s.n == 0 {
			s.followMoves()
		}
		more, err := s.parse()
		if s.pending == waitUpload {
			return WantAnswer
		}
		if err == nil && s.needsLargeWorkspace(more) {
			if !s.ticket.EnterWorkspace(workspaceCost, now) {
				s.pending = waitWorkspace
				return WantAnswer
			}
			if s.resumeWide() {
				return WantMore
			}
			continue
		}
		s.gathering = !more && err == nil && s.extendInput()
		if s.gathering {
			return WantMore
		}
		if err != nil {
			s.closing = true
			if errors.Is(err, protocol.ErrTLS) {
				s.env.Log.Warn("a client speaks TLS to an address without: turn it off there, or use an address of listen with tls", zap.String("client", s.client.remote), zap.String("address", s.client.local))
			}
		}
		if in := s.client.namespace(); in != "" {
			protocol.EnterNamespace(s.work.batch[:s.n], in) // all later steps see only stored keys
		}
		s.client.restrict(s.work.batch[:s.n])
		s.client.enforce(s.work.batch[:s.n], s.dispatch.gate.Table(), now)
		if s.n == 0 && !more && err == nil {
			if s.owesReset() && s.drained() {
				return s.resetForEarlierWrite()
			}
			if s.late.overrun && s.drained() {
				return WantClose
			}
			s.ticket.ForgetRefusal()
			return WantInput
		}
		if s.leaving {
			s.dismissForStop()
		}
		if since := s.outage.since.Load(); since != nil {
			s.dismissForOutage(now.Sub(*since))
		}
		if s.owesError {
			s.rejectForEarlierWrite()
		}
		if !s.enterWrites() {
			return WantAnswer
		}
	}
}

// answered ends the pending wait. A waiting read picks up its result when run executes it again.
func (s *Session) answered() {
	kind := s.pending
	s.pending = waitNothing
	switch kind {
	case waitRead:
		s.exec.Resume()
	case waitWrites:
		s.exec.Resume()
		s.unanswered = len(s.work.Ops)
	case waitAdmission, waitWorkspace, waitUpload:
		reason := s.ticket.EndWait(s.exec.Turn)
		if t := s.exec.Call.Trace; t != nil {
			t.Ended("store room", "waited for admission: "+reason.String())
		}
	}
}
