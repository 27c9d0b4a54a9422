package session

import (
	"cmp"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/controller/admission"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/protocol"
)

// Want is what a session needs next from the goroutine that does its I/O.
type Want uint8

// The results of [Session.Step].
const (
	WantInput  Want = iota // all complete commands are answered
	WantOutput             // HighWater is reached: write what is gathered, then step again
	WantAnswer             // do not touch the session until Conn.Answered is called, then step again
	WantDetach             // a long response follows: write what is gathered, call Stream, then step again
	WantMore               // read the input that has already arrived, without blocking, then step again
	WantClose              // write what is gathered, then close
)

// Session processes the commands of one connection, and does no I/O. Its driver reads into the buffer that Space
// returns, calls Received, calls Step until that returns WantInput, and writes what TakeOutput returns. A
// session is used by one goroutine at a time.
//
// If the engine responds asynchronously, Step returns in the middle of the batch. The next call continues at the same
// command, and finds the engine's response in the session: no state is kept on the stack.
type Session struct {
	env       *env.Env
	inspector Inspector
	outage    *outage
	clock     *announcedClock
	conf      *config.Config // the settings for the current step
	counts    *Stripe
	tally     tally

	pipeline // its commands, from input to output
	client   client
	parser   protocol.Parser
	ticket   admission.Ticket
	dispatch dispatcher
	exec     shard.Executor // its Call.Done continues the session after any kind of wait
	pending  waitKind
	sampler  sampler
	observing
	moveView

	interrupt func() // closes the connection; any goroutine may call it
	closing   bool
	// offersLogin is set while the next command may be the login of a client that needs none.
	offersLogin bool
	// becomesTrunk is set with closing if the connection stays open: see EndAsTrunk.
	becomesTrunk bool
	dismissal    *dismissal // nil unless the client is dismissed
	// owesError is set if a write with noreply has failed, and no response has said so yet: see withNextReply.
	owesError bool
	leaving   bool // see Dismiss
	// detached produces the long response for which Step has returned WantDetach.
	detached func(emit func(line []byte) error) error
	follows  bool // the detached response is endless: see Inspection.Follow
	// outlastsInput is set if that response is a watch: see Inspection.OutlastInput.
	outlastsInput bool
}

// waitKind identifies what a session waits for.
type waitKind uint8

const (
	waitNothing   waitKind = iota
	waitRead               // the executor, for the current read
	waitWrites             // the executor, for consecutive writes of the batch
	waitGate               // the gate, until it opens
	waitBatch              // the routed batch: commands for several shards, or for a remote one
	waitAdmission          // the ticket, for the writes of the batch
	waitWorkspace          // the ticket, for a large workspace
	waitUpload             // the ticket, for the memory of a value
	waitOldWrite           // the old fleet, until it is prepared for consecutive writes, or has executed passed commands
)

// configure applies the current settings.
func (s *Session) configure() {
	s.conf = s.env.InUse()
	s.parser.MaxItem = s.conf.MaxItemSize
	s.parser.NoFlush, s.parser.NoDump = s.conf.DisableFlush, s.conf.DisableDumping
	s.parser.NoWatch = s.conf.DisableWatch || s.conf.DisableDumping
	s.exec.Timeout = s.conf.OpTimeout
	s.sampler.tracer = s.env.Tracing.Current()
	s.probe.Attach(s.monitor, s.stripe)
	s.logs = s.keylog.Active()
	if s.isRevoked() {
		s.closing = true
	} else if s.client.user != nil && s.client.logins.Users() != nil {
		s.setUser(cmp.Or(s.client.logins.Users().Now(s.client.user), s.client.user)) // after a further reload, configure is called again
	}
}

// IsRevokedApplication reports whether the client is an application whose login is revoked. Any other user may have left auth-file
// by mistake, and be back before the next command.
func (s *Session) IsRevokedApplication() bool {
	return s.client.user != nil && s.client.user.Namespace != "" && s.isRevoked()
}

// isRevoked reports whether auth-file no longer admits the client: its user is gone, or the file has begun to require a login.
func (s *Session) isRevoked() bool {
	switch users := s.client.logins.Users(); {
	case users == nil:
		return false
	case s.client.user == nil:
		return !s.parser.Locked() && !users.Anonymous()
	default:
		return users.Now(s.client.user) == nil
	}
}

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
