package upstream

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/mux"
	"github.com/attunekv/attune/internal/transport/pauses"
	"github.com/attunekv/attune/internal/transport/protonum"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/sockets"
)

const (
	// maxSecondLooks is how often the second look is repeated because the trunk has delivered other frames.
	maxSecondLooks = int(reconnectAfter / secondLook)
	// reconnectPause is the time between two standing connections. After a rejected login, or at another cluster, it is reconnectAfter.
	reconnectPause = 250 * time.Millisecond
)

// report records the state of c, and lets its port react.
func (c *Controller) report(n news) {
	before := c.latest()
	n.since = before.since
	if n.state != before.state {
		n.since = time.Now()
		c.logChange(before.state, n)
	}
	c.news.Store(&n)
	if n.state > before.state {
		c.ProbeSoon()
	}
	c.chooser.reconsider()
}

func (c *Controller) logChange(before state, n news) {
	log := c.chooser.o.Log.With(zap.Stringer("controller", c))
	switch {
	case n.state == inMinority:
		log.Warn("a controller cannot reach most of the controllers")
	case n.state != ready:
		log.Warn("a controller is not ready", zap.String("reason", n.why))
	case before != unknown:
		log.Info("a controller is ready")
	}
}

// follow keeps a standing connection to c, and its state up to date, until ctx ends.
func (c *Controller) follow(ctx context.Context) {
	for {
		err := c.listen(ctx)
		if ctx.Err() != nil {
			return
		}
		c.report(news{state: unreachable, why: err.Error()})
		pause := reconnectPause
		if IsRejection(err) || isForeign(err) {
			pause = reconnectAfter
		}
		sleep.For(ctx, pause)
	}
}

// listen follows c over one standing connection, and returns why that has ended.
func (c *Controller) listen(ctx context.Context) error {
	dialing, cancel := context.WithTimeout(ctx, reconnectAfter)
	defer cancel()
	conn, first, err := c.openStanding(dialing)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	c.connections.Add(1)
	trunk := first.Trunk()
	c.trunk.Store(trunk)
	defer c.trunk.Store(nil)
	following, end := context.WithCancel(ctx)
	defer end()
	c.following.Store(&following)
	c.dialer.trunks.Go(func() { c.keepBulkLane(following, trunk) })
	err = c.readAnnouncements(&standing{ctx: ctx, conn: conn, stream: first, of: c})
	if errors.Is(err, os.ErrDeadlineExceeded) { // in a stop, the other streams finish their commands
		trunk.Abort()
	}
	return err
}

// readAnnouncements returns why a standing connection has ended.
func (c *Controller) readAnnouncements(from *standing) error {
	connected := time.Now()
	lines := bufio.NewReaderSize(from, protocol.MaxLine)
	if _, err := from.conn.Write([]byte(protocol.ReadinessCommand)); err != nil {
		return err
	}
	for {
		line, err := lines.ReadSlice('\n')
		if err != nil {
			return fmt.Errorf("the connection has ended: %w", err)
		}
		a, valid := protocol.ParseAnnouncement(line)
		if !valid {
			return Unexpected(line)
		}
		c.report(c.newsOf(a, connected))
	}
}

// newsOf returns the news of an announcement that has just arrived.
func (c *Controller) newsOf(a protocol.Announcement, connected time.Time) news {
	n := news{state: ready, logins: a.Logins, keys: a.Keys, id: a.ID, members: a.Members, takesReports: a.Protocol >= protonum.Reports}
	if !a.Ready {
		n.state, n.why = notReady, a.Why
	} else if a.Minority {
		n.state, n.why = inMinority, "it cannot reach most of the controllers"
	}
	if a.Once != protocol.OnceNever {
		n.once, n.clock, n.heard, n.connected = a.Once, a.Clock, time.Now(), connected
		n.defers = a.Protocol >= protonum.Deferral
		n.mixes, n.checksReads = a.Mixes, a.Protocol >= protonum.MixedRounds
		if c.lastClock.isOfSameProcess(&n) { // the connection may be new, as after the restart of a relay
			n.connected = c.lastClock.connected
		}
		c.lastClock = n
	}
	return n
}

// standing reads a standing connection, and reports its controller as silent while nothing arrives.
type standing struct {
	ctx         context.Context
	conn        net.Conn
	stream      *mux.Stream // beneath conn
	of          *Controller
	first, last time.Time      // when bytes have arrived; zero until then
	gaps        pauses.History // between the arrivals
}

// patience returns the time after which the controller counts as silent. If every write can be repeated elsewhere, a needless
// move is cheap, and that time follows the gaps between the announcements. A new connection must first show how long these are.
func (s *standing) patience(now time.Time) time.Duration {
	knowsGaps := s.last.Sub(s.first) >= mostSilence
	if !knowsGaps || s.of.latest().once != protocol.OnceAll {
		return mostSilence
	}
	return min(max(s.gaps.Patience(now)+secondLook, leastSilence), mostSilence)
}

// Read returns os.ErrDeadlineExceeded when the connection is to be replaced.
func (s *standing) Read(b []byte) (n int, err error) {
	// timesOut leaves the last word to a second look, and repeats that while the proxy is behind with its input.
	timesOut := func(wait time.Duration) bool {
		n, err = s.readWithin(b, wait-secondLook)
		for looks := 0; n == 0 && errors.Is(err, os.ErrDeadlineExceeded); {
			before := s.stream.Trunk().Arrived()
			n, err = s.readWithin(b, secondLook)
			switch {
			case n > 0 || !errors.Is(err, os.ErrDeadlineExceeded):
			case sockets.IsBehind(s.stream):
			case s.stream.Trunk().Arrived() == before || looks == maxSecondLooks:
				return true
			default: // on a slow network, the announcement waits behind the responses for other streams
				looks++
			}
		}
		return false
	}
	if !timesOut(s.patience(time.Now())) {
		return n, err
	}
	if s.of.state() != unreachable {
		s.of.report(news{state: silent, why: "it does not respond"})
	}
	if !timesOut(reconnectAfter) {
		return n, err
	}
	// A new connection would get no further at a paused controller, and the sessions would lose their links.
	for isPaused := s.of.isLastResort(); isPaused; {
		isPaused = s.of.isPaused(s.ctx) && s.of.isLastResort()
		if !timesOut(leastSilence) {
			break
		}
	}
	return n, err
}

func (s *standing) readWithin(b []byte, wait time.Duration) (int, error) {
	s.conn.SetReadDeadline(time.Now().Add(wait))
	n, err := s.conn.Read(b)
	if n > 0 {
		s.noteArrival(time.Now())
	}
	return n, err
}

func (s *standing) noteArrival(now time.Time) {
	if s.first.IsZero() {
		s.first = now
	} else {
		s.gaps.Note(now.Sub(s.last), now)
	}
	s.last = now
}
