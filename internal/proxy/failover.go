package proxy

import (
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune/internal/failure"
	"github.com/attunekv/attune/internal/rawio"
)

const (
	// patience is how long commands are tried again. It is longer than most elections.
	patience = 1800 * time.Millisecond
	// lastWait is how much longer the last attempt may wait, unless it has sent writes. A client of python-memcached that gets
	// no answer within 3 s stays away for 30 s.
	lastWait = 700 * time.Millisecond
	// maxPerPass is how many controllers are tried before a pause, and passPause is that pause.
	maxPerPass = 3
	passPause  = 50 * time.Millisecond
	// futileFor is how long a failure that all controllers have given is passed on without a second attempt.
	futileFor = time.Second
	// noticeableDelay is the time for a round after which its client may have given up.
	noticeableDelay = 100 * time.Millisecond
)

// defeats remembers the failures for which no controller was better than the first.
type defeats struct {
	mu sync.Mutex
	at map[*failure.Failure]time.Time // nil stands for all failures outside of the catalogue
}

// note records a defeat, unless it is one that was passed on without an attempt to do better.
func (d *defeats) note(why string) {
	if d.within(futileFor, why) {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.at[failure.Find(why)] = time.Now()
}

// within reports whether there was a defeat with the same failure in the last period.
func (d *defeats) within(period time.Duration, why string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	at, found := d.at[failure.Find(why)]
	return found && time.Since(at) < period
}

// delay remembers that a failure has kept a client waiting. It then concerns the input that the session has, and that which
// has waited in the socket.
type delay struct{ inputs int }

func (d *delay) note()       { d.inputs = 2 }
func (d *delay) age()        { d.inputs = max(d.inputs-1, 0) }
func (d *delay) noted() bool { return d.inputs > 0 }

// trial is the state of the attempts at a round.
type trial struct {
	rest  []command // those without a response
	began time.Time // when the last one was served, or else the first attempt
	first *controller
	tried []*controller // in this pass
	why   string        // the failure that the rest gets if no controller is better
	cause string        // why the first controller was left, for the log
	final bool          // failures are passed on
}

// execute tries commands at one controller after the other, for as long as some are left that may be repeated.
func (s *session) execute(commands []command) {
	if s.round.writes {
		s.port.proxy.counts.writes.Add(uint64(len(commands)))
	} else {
		s.port.proxy.counts.reads.Add(uint64(len(commands)))
	}
	if s.lacksLogin() {
		s.ended = true
		return
	}
	t := trial{rest: commands, began: time.Now(), first: s.port.current.Load(), why: failure.ProxyAlone.Error()}
	for c := t.first; ; c = s.nextController(&t) {
		s.dropAbandoned(&t)
		if len(t.rest) == 0 {
			return
		}
		if c != nil && (c.responds() || !s.port.defeats.within(calm, failure.ProxyAlone.Error())) {
			s.try(&t, c)
		} else {
			t.tried = append(t.tried, c)
		}
		if len(t.rest) == 0 || s.ctx.Err() != nil {
			return
		}
	}
}

// try makes one attempt, and draws the conclusions.
func (s *session) try(t *trial, c *controller) {
	inDoubt := s.round.writes && t.why != failure.ProxyAlone.Error() && failure.OutcomeOf(t.why) == failure.Unknown
	a := &s.attempt
	*a = attempt{session: s, at: c, final: t.final, giveUp: t.began.Add(patience + lastWait), mayHurry: c == t.first && len(t.tried) == 0}
	if inDoubt { // a later refusal does not end that
		a.doubt = t.why
	}
	if !a.mayHurry {
		s.port.proxy.counts.repeated.Add(uint64(len(t.rest)))
	}
	t.rest = a.run(t.rest)
	if (a.why != "" || !a.mayHurry) && time.Since(t.began) > noticeableDelay {
		s.route.delay.note()
	}
	if a.served && t.first != nil && c != t.first {
		s.port.servedElsewhere(t.first, c, t.cause)
	}
	if len(t.rest) == 0 {
		return
	}
	if a.served {
		t.began, t.tried = time.Now(), nil
	}
	if !inDoubt && a.why != failure.ProxyAlone.Error() {
		t.why = a.why
	}
	if c == t.first {
		t.cause = a.cause()
	}
	t.rest[0].resume()
	if !a.staleLink { // a connection may end while its controller lives
		t.tried = append(t.tried, c)
	}
}

// nextController returns where the rest of a trial is tried next. If there is no hope, it fails the rest instead. The
// result is nil if no address is known.
func (s *session) nextController(t *trial) *controller {
	late := time.Since(t.began) > patience
	if c := s.untried(t); c != nil && !late {
		return c
	}
	// An election ends, but waiting for it again and again would make every command slow.
	mayPass := failure.OutcomeOf(t.why) != failure.Unknown && !s.port.defeats.within(calm, t.why)
	if mayPass && !late {
		sleep(s.ctx, passPause)
	} else {
		s.giveUp(t)
	}
	t.tried = nil
	return s.port.current.Load()
}

// untried returns a controller for the present pass, or nil if that is over.
func (s *session) untried(t *trial) *controller {
	if len(t.tried) >= maxPerPass {
		return nil
	}
	if current := s.port.current.Load(); !slices.Contains(t.tried, current) {
		return current
	}
	return s.port.alternative(t.tried...)
}

// giveUp fails the rest of a trial. Of reads it fails only the first, as other keys may be served: the others get one more
// attempt.
func (s *session) giveUp(t *trial) {
	s.port.defeats.note(t.why)
	failed := len(t.rest)
	if !s.round.writes && !t.final && t.why != failure.ProxyAlone.Error() {
		failed = 1
	}
	s.fail(t.rest[:failed], t.why)
	t.rest, t.final = t.rest[failed:], true
}

// dropAbandoned ends the session before a write that a failure has delayed, if its client awaited the response and has hung
// up. The client may have repeated the write, or gone on to newer ones.
func (s *session) dropAbandoned(t *trial) {
	if !s.round.writes || !s.route.delay.noted() {
		return
	}
	awaited := slices.IndexFunc(t.rest, func(c command) bool { return c.request != nil && !c.Quiet() })
	if _, hungUp := peek(rawio.Unwrap(s.client)); hungUp && awaited >= 0 {
		t.rest, s.ended = t.rest[:awaited], true
	}
}
