package server

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/readrule"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/controller/warmfrom"
	"github.com/attunekv/attune/internal/users"
	"github.com/attunekv/attune/protocol"
)

// want is what a session needs next from the goroutine that does its I/O.
type want uint8

const (
	wantInput  want = iota // all complete commands are answered
	wantOutput             // highWater is reached: write what is gathered, then step again
	wantAnswer             // do not touch the session until exec.Call.Done is called, then step again
	wantDetach             // a long response follows: write what is gathered, call stream, then step again
	wantMore               // read the input that has already arrived, without blocking, then step again
	wantClose              // write what is gathered, then close
)

// session processes the commands of one connection, and does no I/O. Its driver, a goroutine or an event loop, reads
// into the buffer that space returns, calls received, calls step until step returns wantInput, and writes s.out. A
// session is used by one goroutine at a time.
//
// If the engine responds asynchronously, step returns in the middle of the batch. The next call continues at the same
// command, and finds the engine's response in the session: no state is kept on the stack.
type session struct {
	env       *env.Env
	gate      *route.Gate
	logins    *logins
	old       *warmfrom.Fleet // nil without warm-from
	inspector Inspector

	local  string         // the address that the client has connected to
	remote string         // the address of the client
	port   readrule.Rule  // the read rule of that listen address
	hinted readrule.Rule  // port, combined with the P token of the current command
	secure bool           // the connection has TLS
	http   bool           // the session executes a request of the HTTP gateway
	conf   *config.Config // the settings for the current step
	counts *counters
	tally  tally

	user    *users.User // the user that has logged in; nil without auth-file
	limited bool        // not all commands are allowed to that user

	parser  protocol.Parser
	work    *workspace     // nil while idle
	exec    shard.Executor // its Call.Done continues the session after any kind of wait
	pending waitKind
	out     output

	input
	batchState
	routing
	loans
	sampling
	observing

	closing bool
	// leaving is set when a drain makes the session reject new commands; earlier commands are still answered. refused
	// is set once it has rejected one. The session is closed after that, or if it is still idle at the time until.
	leaving, refused bool
	until            time.Time
	// detached produces the long response for which step has returned wantDetach.
	detached func(emit func(line []byte) error) error
	follows  bool // the detached response is endless: see Inspection.Follow
}

// input tracks the bytes that a session has received and not parsed yet.
type input struct {
	start, end int   // the unparsed part of work.in
	skip       int64 // bytes to drop before the next command
	unread     bool  // the last read has filled its buffer, so the socket may have more
	gathering  bool  // the batch is not complete yet: see wantMore

	// big receives a data block directly, if the block is Large or does not fit into work.in. Meanwhile the command's
	// line stays in the input buffer, because work.batch[0] points into it.
	big       []byte
	bigFilled int
	uploaded  bool // big was used since the last call of expectsUpload
}

// batchState is the progress of a session in its batch: the commands in work.batch that are parsed and not answered.
// Their slices point into the input buffer, so the input must not be moved before the batch is finished.
type batchState struct {
	n, next    int  // how many commands are parsed, and how many are answered
	maxBatch   int  // how many commands are parsed together; 1 until a required login, which changes the parser
	unanswered int  // how many results of writes have no response yet
	reply      mark // where the response to the current text read begins
	failed     bool // the current text read was answered with an error
}

// routing is the state that determines where the commands of a session are executed.
type routing struct {
	routed   bool // the controller has a cluster, so its shards may change and commands pass the gate
	pass     route.Pass
	rejected bool // the gate has rejected the current command

	// With several shards, the commands before index placed are routed: either all of them go to one local shard,
	// s.only, or routedBatch has their results.
	placed      int
	only        *shard.Shard
	routedBatch *route.Batch
	positions   route.Positions
}

// loans tracks the memory that a session has taken from the controller's budget.
type loans struct {
	borrowed   int // bytes taken from the budget for replies
	forResults int // the part of borrowed that is for results
	forClient  int // further bytes of that budget, held while waiting for the client: see awaitClient
	valueSize  int // the expected size of the next values of a routed batch

	queues    *queues // nil: the session has no connection, and neither waits for memory nor borrows any
	tickets   struct{ workspace, upload, writes ticket }
	window    *window // the window that tickets.writes belongs to
	trips     int     // how many round trips the writes of the batch take
	lapsed    bool    // the session has left that window in the middle of the batch, to write responses
	busy      bool    // a queue has refused the batch
	interrupt func()  // closes the connection; any goroutine may call it
}

// waitKind identifies what a session waits for.
type waitKind uint8

const (
	waitNothing   waitKind = iota
	waitRead               // the executor, for the current read
	waitWrites             // the executor, for consecutive writes of the batch
	waitGate               // the gate, until it opens
	waitBatch              // the routed batch: commands for several shards, or for a remote one
	waitAdmission          // admission to a window of writes
	waitWorkspace          // a large workspace
	waitUpload             // memory for a value
	waitOldWrite           // the old fleet, until it is prepared for consecutive writes
)

// newSession returns a session without a connection. It adds its counts to the given stripe of the counters.
func (srv *Server) newSession(stripe int) *session {
	s := &session{
		env: srv.env, gate: srv.gate, logins: &srv.logins, old: srv.old, inspector: srv.inspector,
		counts: srv.stripes.at(stripe), exec: shard.NewExecutor(srv.env),
		observing: observing{monitor: srv.monitor, stripe: stripe, keylog: srv.keylog},
	}
	s.maxBatch = shard.BatchSize
	s.routed, s.pass = srv.env.Cluster.Load() != nil, srv.gate.NewPass(stripe)
	s.exec.Pipeline = s
	if s.old != nil {
		s.exec.Fill = s.readThrough
	}
	if users := s.logins.users; users != nil && users.Anonymous() {
		s.parser.OfferLogin()
	} else if users != nil {
		s.parser.RequireLogin()
		s.maxBatch = 1
	}
	s.configure()
	return s
}

// configure applies the current settings.
func (s *session) configure() {
	s.conf = s.env.InUse()
	s.parser.MaxItem = s.conf.MaxItemSize
	s.parser.NoFlush, s.parser.NoDump = s.conf.DisableFlush, s.conf.DisableDumping
	s.parser.NoWatch = s.conf.DisableWatch || s.conf.DisableDumping
	s.exec.Timeout = s.conf.OpTimeout
	s.tracer = s.env.Tracing.Current()
	s.probe.Attach(s.monitor, s.stripe)
	s.logs = s.keylog.Active()
	switch users := s.logins.users; {
	case users == nil:
	case s.user == nil:
		s.closing = !s.parser.Locked() && !users.Anonymous() // auth-file has begun to require a login
	default:
		if user := users.Now(s.user); user != nil {
			s.setUser(user)
		} else {
			s.closing = true // the user was deleted
		}
	}
}

// received is called when n bytes were read into space.
func (s *session) received(n int) {
	s.exec.ExpireBarriers()
	if s.big != nil {
		s.receivedUpload(n)
		return
	}
	s.end += n
	s.unread = s.end == len(s.work.in)
}

// idle reports whether no command is partly received, and no response is unsent.
func (s *session) idle() bool {
	return s.start == s.end && s.big == nil && s.n == 0 && s.skip == 0 && s.out.empty()
}

// leave makes an idle session reject further commands, and starts its grace period.
func (s *session) leave(now time.Time) { s.leaving, s.until = true, now.Add(DrainGrace) }

// step parses and executes what was received. now is the approximate time. It returns wantInput
// only when no complete command is left.
func (s *session) step(now time.Time) want {
	w := s.advance(now)
	if s.probe.On() {
		s.probe.Flush()
		if w == wantAnswer {
			s.probe.Await(s.waitsFor(), s.currentOp())
		}
	}
	switch {
	case w == wantMore:
		s.pass.Exit()
	case w != wantAnswer:
		s.pass.Exit()
		s.forgetShard()
		// A client that does not read must not keep others waiting.
		s.lapsed = s.lapsed || s.tickets.writes.cost > 0
		s.leaveAdmission()
		s.leaveCommands()
	case s.pending == waitUpload:
		s.leaveCommands()
		s.awaitClient(0)
	default:
		s.awaitEngine()
	}
	return w
}

// advance implements step, except for leaving the gate and the queues.
func (s *session) advance(now time.Time) want {
	if s.work == nil {
		return wantInput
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
			return wantMore
		}
	}
	for {
		if !s.gathering {
			if w := s.run(); w != wantInput {
				return w
			}
			if s.closing {
				return wantClose
			}
		}
		more, err := s.parse()
		if s.pending == waitUpload {
			return wantAnswer
		}
		if err == nil && s.needsLargeWorkspace(more) {
			if !s.enterQueue(waitWorkspace, workspaceCost) {
				return wantAnswer
			}
			if s.resumeWide() {
				return wantMore
			}
			continue
		}
		s.gathering = !more && err == nil && s.extendInput()
		if s.gathering {
			return wantMore
		}
		if err != nil {
			s.closing = true
			if errors.Is(err, protocol.ErrTLS) {
				s.env.Log.Warn("a client speaks TLS to an address without: turn it off there, or use an address of listen with tls", zap.String("client", s.remote), zap.String("address", s.local))
			}
		}
		if s.limited {
			s.restrict()
		}
		s.enforce(s.gate.Table())
		if s.n == 0 && !more && err == nil {
			if s.refused && s.start == s.end && s.big == nil && s.skip == 0 {
				return wantClose
			}
			s.busy = false
			return wantInput
		}
		if !s.enterAdmission() {
			return wantAnswer
		}
	}
}

// answered ends the pending wait. A waiting read picks up its result when run executes it again.
func (s *session) answered() {
	kind := s.pending
	s.pending = waitNothing
	switch kind {
	case waitRead:
		s.exec.Resume()
	case waitWrites:
		s.exec.Resume()
		s.unanswered = len(s.work.Ops)
	case waitAdmission, waitWorkspace, waitUpload:
		q, t := s.queueOf(kind)
		s.busy = !q.endWait(t)
	}
}

// resumeWide continues to parse the batch in a large workspace. It reports whether more input should be read first.
func (s *session) resumeWide() (unread bool) {
	s.widen()
	unread = s.unread
	s.gathering, s.unread = true, false
	return unread
}
