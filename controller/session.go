package controller

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/failure"
	"github.com/attunekv/attune/internal/users"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/replica"
)

// want is what a session needs next from the goroutine that does its I/O.
type want uint8

const (
	wantInput  want = iota // all complete commands are answered
	wantOutput             // highWater is reached: write what is gathered, then step again
	wantAnswer             // do not touch the session until call.Done is called, then step again
	wantDetach             // a long response follows: write what is gathered, call stream, then step again
	wantMore               // read what has arrived, without waiting for any, then step again
	wantClose              // write what is gathered, then close
)

// inspector answers the commands that concern the controller as a whole, such as stats.
type inspector interface {
	inspect(*session, *protocol.Request)
}

// session processes the commands of one connection, and does no I/O. Its driver reads into the buffer
// that space returns, calls received, then step until it wants input, and writes out. So a goroutine
// and an event loop drive the same code. It is used by one goroutine at a time.
//
// If the engine responds asynchronously, step stops in the middle of the batch. The next call
// continues at the same command, which finds the response: a request leaves nothing on the stack.
type session struct {
	env *env
	// What commands use of the controller. In the session of a [part] these are nil.
	shards    *shardSet
	logins    *logins
	tracing   *tracing
	old       *oldFleet // nil without warm-from
	inspector inspector

	local  string  // the address that the client has connected to
	remote string  // the address of the client
	secure bool    // the connection has TLS
	http   bool    // it executes a request of the HTTP gateway
	conf   *Config // of this step
	counts *counters
	parser protocol.Parser
	out    output

	call      attune.Call // to the engine, which owns it while pending is set
	pending   waitKind    // the request in progress
	completed waitKind    // its result is not yet consumed by the current read
	turn      time.Time   // when step was called: deadlines count from it

	work       *workspace // nil while idle
	start, end int        // the unparsed part of work.in
	skip       int64      // bytes to drop before the next command

	unread    bool // the last read has filled its buffer, so the socket may have more
	gathering bool // the batch is not complete yet: see wantMore

	borrowed   int // bytes of the budget for replies
	forResults int // of these
	forClient  int // further bytes of it: see awaitClient
	valueSize  int // that is expected of the next values of a split

	queues    *queues // nil: the session has no connection, and neither waits for memory nor borrows any
	tickets   struct{ workspace, upload, writes ticket }
	window    *window // of tickets.writes
	trips     int     // that the writes of the batch take
	busy      bool    // a queue has refused the batch
	interrupt func()  // has the connection closed, from any goroutine

	// big receives a data block directly that is Large or does not fit into work.in. Meanwhile the
	// command's line stays in the input buffer, because work.batch[0] points into it.
	big       []byte
	bigFilled int

	// The batch: commands in work.batch that are parsed and not answered. Their slices point into
	// the input buffer, so it does not move before the batch is finished.
	n, next  int // parsed, answered
	maxBatch int // how many are parsed together: one before the login, which changes the parser

	// The sampling decision is made for the commands before index sampled. call.Trace is the trace of
	// the current command or, with callerTrace, one that the session's owner supplied for all
	// commands.
	tracer      *tracer // nil: none are traced
	sampled     int
	callerTrace bool

	unanswered int // how many of work.res have no response yet

	now      int64 // the time for reads and responses, in unix milliseconds; not before the barrier
	barriers barriers
	port     readRule // of the address that the client has connected to
	ruled    bool     // port is not zero, or a command of the part has a rule
	basis    basis    // of the current read
	reply    mark     // where the response to the current text read begins

	// The item's access state before the current read, which wrote a lease.
	used struct {
		fetched  bool
		accessed int64
	}
	// With several shards, the commands before index placed go to the shard only, or split has their
	// results. seen holds this connection's position in each shard, at levels that need it.
	placed int
	only   *shard
	split  *split
	seen   []position
	part   *part // that this session executes; nil for a connection

	// routed is false for a part and on a standalone controller: their shard never changes. Other
	// sessions are inside the gate, or the gate rejected the current command.
	routed, inside, rejected bool

	user    *users.User // that has logged in; nil without auth-file
	limited bool        // not all commands are allowed to that user

	failed  bool // the current text read was answered with an error
	closing bool
	// leaving rejects new commands while the controller drains; earlier ones are still answered. A
	// session is closed once it has rejected a command, or if it is still idle at until.
	leaving, refused bool
	until            time.Time
	// detached streams a long response, with wantDetach.
	detached func(emit func(line []byte) error) error
	tally    tally
}

// init completes the session of a client: see Node.newSession.
func (s *session) init(c *counters) {
	s.counts, s.maxBatch, s.routed = c, batchSize, s.env.cluster.Load() != nil
	if users := s.logins.users; users != nil && users.Anonymous() {
		s.parser.OfferLogin()
	} else if users != nil {
		s.parser.RequireLogin()
		s.maxBatch = 1
	}
	s.call.Ctx = s.env.ctx
	s.configure()
}

// configure applies the current settings.
func (s *session) configure() {
	s.conf = s.env.inUse()
	s.parser.MaxItem = s.conf.MaxItemSize
	s.parser.NoFlush, s.parser.NoDump = s.conf.DisableFlush, s.conf.DisableDumping
	s.tracer = s.tracing.tracer.Load()
	switch users := s.logins.users; {
	case users == nil:
	case s.user == nil:
		s.closing = !s.parser.Locked() && !users.Anonymous() // a login is required by now
	default:
		if user := users.Now(s.user); user != nil {
			s.enter(user)
		} else {
			s.closing = true // the user was deleted
		}
	}
}

// received is called when n bytes were read into space.
func (s *session) received(n int) {
	s.barriers = barriers{}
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

// leave makes an idle session reject further commands.
func (s *session) leave(now time.Time) { s.leaving, s.until = true, now.Add(drainGrace) }

// step parses and executes what was received. now is the approximate time. It returns wantInput
// only when no complete command is left.
func (s *session) step(now time.Time) want {
	w := s.advance(now)
	switch {
	case w == wantMore:
		s.exit()
	case w != wantAnswer:
		s.exit()
		// A client that does not read must not keep others waiting.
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

func (s *session) advance(now time.Time) want {
	if s.work == nil {
		return wantInput
	}
	s.turn = now
	if s.conf != s.env.inUse() {
		s.configure()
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
		if err == nil && s.cramped(more) {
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
				s.env.log.Warn("a client speaks TLS to an address without: turn it off there, or use an address of listen with tls", zap.String("client", s.remote), zap.String("address", s.local))
			}
		}
		if s.limited {
			s.restrict()
		}
		if k := s.shards.keeper.Load(); k != nil {
			s.enforce(k.routes.Load())
		}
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

// resumeWide continues to parse the batch in a large workspace. It reports whether more input should be read first.
func (s *session) resumeWide() (unread bool) {
	s.widen()
	unread = s.unread
	s.gathering, s.unread = true, false
	return unread
}

// parse fills the batch. more is true if it stopped for another reason than a lack of input. A
// command with an incomplete data block is parsed again later: that is cheaper than keeping the
// state.
func (s *session) parse() (more bool, err error) {
	if s.big != nil {
		return s.continueUpload(), nil
	}
	for s.n < min(s.maxBatch, len(s.work.batch)) || s.extendBatch() {
		if s.skip > 0 {
			drop := min(s.skip, int64(s.end-s.start))
			s.start += int(drop)
			if s.skip -= drop; s.skip > 0 {
				return false, nil
			}
		}
		if s.start == s.end {
			return false, nil
		}
		r := &s.work.batch[s.n]
		r.Kind = protocol.Quit
		buf := s.work.in[s.start:s.end]
		used, err := s.parser.Next(buf[:min(len(buf), inSize)], r)
		if err != nil {
			s.start = s.end
			s.n++ // a Reply to write first, or Quit
			return false, err
		}
		if used == 0 {
			if len(buf) >= inSize || s.end < len(s.work.in) && s.parser.Endless(buf) {
				return false, errLongCommand
			}
			return false, nil
		}
		if r.Hint != nil {
			checkHint(r)
		}
		if r.Body >= 0 {
			whole := used + r.Body + r.Trailer
			switch {
			case len(buf) >= whole:
				value := buf[used : used+r.Body : used+r.Body]
				if r.Body >= kvadapter.Large {
					value = append(make([]byte, 0, r.Body), value...)
				}
				s.parser.SetBody(r, value, buf[used+r.Body:whole])
				used = whole
			case r.Body < kvadapter.Large && whole <= inSize:
				return false, nil // the buffer has room for it
			case s.n > 0:
				return true, nil // answer the batch first
			case s.busy && r.Kind == protocol.Op:
				s.start += used
				s.n, s.skip = 1, int64(r.Body+r.Trailer)
				return true, nil
			default:
				s.beginUpload(r, buf[used:])
				return false, nil
			}
		}
		s.start += used
		s.skip = r.Skip
		s.n++
	}
	return true, nil
}

// run executes the batch, and appends the responses in order.
func (s *session) run() want {
	if s.n > 0 {
		s.now = s.clock() // also after an asynchronous barrier
	}
	for s.next < s.n {
		if s.mustWrite() {
			return wantOutput
		}
		if left := s.n - s.next; s.next%batchSize == 0 && (left > 2 || left == 2 && s.work.batch[s.next+1].Kind == protocol.Op) { // a get is two requests
			s.prefetch()
		}
		r := &s.work.batch[s.next]
		if s.part != nil && s.part.exceedsAllowance(&r.Op) {
			break
		}
		if r.First {
			s.reply = s.out.mark()
		}
		if r.Kind == protocol.Op && s.routed && s.unanswered == 0 && !s.admitted() && !s.leaving && !s.busy && !s.admit() {
			return wantAnswer
		}
		switch {
		case s.failed && r.OfRead() && s.unanswered == 0:
			// The response to the command is an error, which replaces those of its other keys.
		case s.failed && (r.Kind == protocol.End || r.Undo):
			s.failed = false
		case r.Kind == protocol.Op && s.leaving:
			s.refused = true
			s.respond(r, &attune.Result{Status: attune.Failed, Err: errLeaving})
		case r.Kind == protocol.Op && s.busy:
			s.respond(r, &attune.Result{Status: attune.Failed, Err: errOverloaded})
		case r.Kind == protocol.Op && s.rejected && !s.hasResult(s.next):
			s.respond(r, &attune.Result{Status: attune.Failed, Err: errResharding})
		case r.Kind == protocol.Op && s.split != nil:
			s.respond(r, s.splitResult())
		case r.Kind == protocol.Op && isRead(&r.Op):
			if s.tracer != nil {
				s.sample(&r.Op, 1)
			}
			if s.read(r); s.pending != waitNothing {
				return wantAnswer
			}
		case r.Kind == protocol.Op:
			if s.unanswered == 0 {
				if s.write(); s.pending != waitNothing {
					return wantAnswer
				}
			}
			res := &s.work.res[len(s.work.ops)-s.unanswered]
			if s.work.old.removed != 0 {
				s.mergeOldDelete(len(s.work.ops)-s.unanswered, res)
			}
			s.respond(r, res)
			s.unanswered--
		default:
			if s.control(r); s.detached != nil {
				s.next++
				return wantDetach
			}
		}
		s.next++
	}
	if s.n > 0 {
		s.unplace()
		s.leaveAdmission()
		s.leaveUpload()
		s.n, s.next, s.sampled, s.busy = 0, 0, 0, false
		s.work.ahead.reset()
		s.work.old, s.work.held = oldReads{}, time.Time{}
	}
	return wantInput
}

// prefetch prefetches the memory that the next commands of the batch will touch, so that they do not
// wait for it one after the other.
func (s *session) prefetch() {
	var all [batchSize]lookup
	lookups := all[:0]
	for i := s.next; i < min(s.next+batchSize, s.n); i++ {
		if r := &s.work.batch[i]; r.Kind == protocol.Op && r.Op.Verb != attune.Flush {
			if sh := s.route(&r.Op.Key); sh != nil {
				lookups = append(lookups, lookup{sh.replica, r.Op.Key.Hash})
			}
		}
	}
	prefetchAll(lookups)
}

// lookup is a key that is about to be read or written.
type lookup struct {
	replica *replica.Replica
	hash    attune.KeyHash
}

// prefetchAll advances all lookups in turns. A single one gains nothing.
func prefetchAll(lookups []lookup) {
	for step := 0; step < replica.PrefetchSteps && len(lookups) > 1; step++ {
		for _, l := range lookups {
			l.replica.Prefetch(l.hash, step)
		}
	}
}

// respond appends the response to an Op and counts it. The error of one key of a text read replaces
// the whole response of the command, because clients read no further after an error line.
func (s *session) respond(r *protocol.Request, res *attune.Result) {
	if s.part != nil {
		s.part.keep(res)
		return
	}
	if res.Err != nil && onlyReads(&r.Op) {
		res.Err = failure.OfRead(res.Err)
	}
	if s.http && res.Status == attune.Hit && res.Item.Stale {
		// An HTTP client gets no lease to replace an invalidated item, and would take it for a valid one.
		*res = attune.Result{Status: attune.Miss}
	}
	s.tally.op(r, res)
	if s.call.Trace != nil && !s.callerTrace {
		s.traced(res)
	}
	if r.OfRead() {
		if s.failed {
			return
		}
		if s.failed = res.Status == attune.Failed; s.failed {
			s.out.undo(s.reply)
		}
	}
	if r.Op.Verb == attune.Get && res.Status == attune.Hit && !res.Won {
		// A read that cannot win the lease, such as that of a read-only user, reports this state, too.
		res.Stale, res.Taken = res.Stale || res.Item.Stale, res.Item.Leased
	}
	if r.Hint != nil || res.Stale {
		s.annotate(r, res)
	}
	buf, value := r.AppendHead(s.out.buf, res, s.now)
	r.Op.Value, res.Item.Value = nil, nil // as in execute
	if value == nil {
		s.out.grew(buf)
		return
	}
	if len(value) < kvadapter.Large {
		s.out.grew(r.AppendTail(append(buf, value...)))
		return
	}
	s.out.grew(buf)
	s.out.refer(value)
	s.out.grew(r.AppendTail(s.out.buf))
}

// control executes a command that is not an Op.
func (s *session) control(r *protocol.Request) {
	switch r.Kind {
	case protocol.Reply:
		if r.TooLarge {
			s.tally.op(r, nil)
		}
		if r.Moot && s.failed {
			return
		}
		if r.Undo || r.Moot {
			s.out.undo(s.reply)
		}
		s.failed = s.failed || r.Moot
		s.out.grew(r.AppendReply(s.out.buf))
	case protocol.End, protocol.Noop:
		s.out.grew(r.AppendReply(s.out.buf))
	case protocol.Version:
		s.out.grew(r.AppendVersion(s.out.buf, wireVersion))
	case protocol.Stats, protocol.Shutdown, protocol.Dump, protocol.Config, protocol.RefreshCerts:
		s.inspector.inspect(s, r)
	case protocol.Login:
		s.login(r)
	case protocol.Quit:
		s.closing = true
		s.n = s.next + 1 // later commands are not executed
		s.out.grew(r.AppendReply(s.out.buf))
	}
}
