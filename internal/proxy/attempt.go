package proxy

import (
	"cmp"
	"errors"
	"io"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/failure"
	"github.com/attunekv/attune/protocol"
)

// attempt sends commands to one controller, and passes their responses on.
type attempt struct {
	*session
	at       *controller
	final    bool      // all failures are passed on
	giveUp   time.Time // after it, reads do not wait for a silent controller, even if there is no other
	doubt    string    // the failure with which an earlier attempt at these writes has left their outcome unknown
	greeting bool      // no write has been sent yet
	mayHurry bool      // it is the first attempt, which a slow read leaves early

	// The results.
	why       string // the last failure that was not passed on, or that has ended the link
	broken    error  // why there is no link, if that has ended the attempt
	served    bool   // a command has succeeded
	staleLink bool   // the link was that of an earlier round, and has ended
}

// run returns the last commands if all of them may be repeated. It has answered the others.
func (a *attempt) run(commands []command) (rest []command) {
	reused, err := a.connect()
	if err != nil {
		a.why, a.broken = failure.ProxyAlone.Error(), err
		if a.rejectsClient(err) {
			a.ended = true
			return nil
		}
		return commands
	}
	l := a.route.link
	l.send(commands)
	defer a.endUse(l)
	answered := 0 // the commands from here to i were refused, and may be repeated unless a later one is executed
	for i := range commands {
		c := &commands[i]
		if c.request == nil {
			if answered == i {
				a.out.add(c.reply)
				answered++
			}
			continue
		}
		settle := func() { // to repeat the earlier commands after this one would reorder them
			a.fail(commands[answered:i], cmp.Or(a.doubt, a.why))
			answered = i
		}
		switch result, err := a.receive(c, settle); {
		case err != nil:
			a.staleLink = reused && !errors.Is(err, errSlow) && !errors.Is(err, errSilent)
			return a.lose(commands[answered:], i-answered, err)
		case result == passedOn:
			answered++
		case !a.round.writes:
			if i < len(commands)-1 {
				a.abort() // its other responses are of no use
			}
			return commands[i:]
		}
	}
	return commands[answered:]
}

// cause returns why the attempt has left commands without a response, for the log.
func (a *attempt) cause() string {
	if a.broken != nil {
		return a.broken.Error()
	}
	return a.why
}

// result is what has become of a response.
type result bool

const (
	passedOn result = true
	heldBack result = false // it is a failure, and the command is to be repeated
)

// errCutShort means that the client has a part of a value, and cannot get the rest.
var errCutShort = errors.New("the connection has ended within a value that was too large to buffer")

// receive passes the response to a command on, unless the command is to be repeated. It calls settle before the client gets
// anything.
func (a *attempt) receive(c *command, settle func()) (result, error) {
	repeatable := true
	for {
		p, err := a.next(c.Relay)
		if err != nil {
			if !repeatable && !a.round.writes { // the client has a part of a listing
				c.request, c.reply = nil, c.Error(failure.ReadTimeout.Error())
			}
			return heldBack, err
		}
		if p.more {
			settle()
			a.served = true
			repeatable = c.OfRead() && !a.round.writes
			if repeatable {
				c.answered = protocol.AfterKey(c.request, c.answered, p.bytes)
			}
			if err := a.copyPart(p.bytes, p); err != nil {
				return passedOn, err
			}
			continue
		}
		why, failed := c.Failure(p.bytes)
		if failed && repeatable && a.mayRepeat(why) {
			if failure.OutcomeOf(a.why) != failure.Unknown || a.why == "" || !a.round.writes {
				a.why = why
			}
			return heldBack, nil
		}
		settle()
		if failed && a.doubt != "" {
			why, p.bytes = a.doubt, c.Error(a.doubt)
		}
		a.served = a.served || !failed
		return passedOn, a.copyPart(a.restore(c, p.bytes, why, failed), p)
	}
}

// resume changes a multi-get so that it asks only for the keys after the last value that the client has.
func (c *command) resume() {
	if c.answered == 0 {
		return
	}
	c.request, c.answered = protocol.ReadFrom(c.request, c.answered), 0
	if c.request == nil {
		c.reply = []byte("END\r\n")
	}
}

// copyPart sends the client a form of the beginning of a part, and then the unread rest of that part.
func (a *attempt) copyPart(begin []byte, p part) error {
	a.out.add(begin)
	for l := a.route.link; p.unread > 0; {
		if err := l.in.fill(a); err != nil {
			a.ended = true
			return errCutShort
		}
		piece := l.in.take(min(p.unread, len(l.in.bytes())))
		p.unread -= len(piece)
		a.out.add(piece)
	}
	return nil
}

// mayRepeat reports whether a command that the controller has failed is to be tried at the others.
func (a *attempt) mayRepeat(why string) bool {
	if a.final || a.port.defeats.within(futileFor, why) {
		return false
	}
	switch failure.OutcomeOf(why) {
	case failure.NotExecuted:
		return true
	case failure.Refused: // up to release 0.7.0, a follower says that of its own disk
		return failure.Find(why) == failure.LeaderDiskFull
	}
	return !a.round.writes || a.round.idempotent
}

// lose handles the end of the link. Of the commands without a response, the first were refused; the others are in flight.
// It returns those that may be repeated.
func (a *attempt) lose(commands []command, refused int, err error) (rest []command) {
	a.abort()
	if errors.Is(err, io.EOF) {
		err = errors.New("it has closed the connection")
	}
	a.broken = err
	refusal, inFlight := cmp.Or(a.doubt, a.why), commands[refused:]
	switch {
	case errors.Is(err, errCutShort):
		return nil
	case !a.round.writes && errors.Is(err, errSlow):
		a.why = failure.ReadTimeout.Error()
		return commands
	case !a.round.writes:
		a.why = failure.ProxyAlone.Error()
		return commands
	}
	a.why = failure.ExecutorLost.Error()
	if a.round.idempotent {
		return commands
	}
	a.port.log.Warn("the outcome of writes is unknown", zap.Stringer("controller", a.at), zap.Int("writes", len(inFlight)), zap.Error(err))
	a.fail(commands[:refused], refusal)
	a.fail(inFlight, a.why)
	return nil
}

// restore returns what the client gets of the last part of a response. If that is a failure, why is its message.
func (s *session) restore(c *command, response []byte, why string, failed bool) []byte {
	if failed {
		s.port.proxy.counts.countFailure(why)
	}
	switch {
	case c.kind.asMiss && (failed || c.Denied(response)):
		return nil
	case failed && c.NoReply() && !failure.TookEffect(errors.New(why)):
		s.owesError = true
	case s.owesError && c.kind.confirms && c.kind.overwrites:
		s.owesError = false
		return c.Error(failure.EarlierWrite.Error())
	}
	return c.Restore(response)
}

// fail answers commands without a controller.
func (s *session) fail(commands []command, why string) {
	for i := range commands {
		switch c := &commands[i]; {
		case c.request == nil:
			s.out.add(c.reply)
		case c.kind.version: // Dalli tests a connection so, and would stay away for 30 s
			s.out.add(c.Version(s.port.proxy.o.Version))
		default:
			s.out.add(s.restore(c, c.Error(why), why, true))
		}
	}
}
