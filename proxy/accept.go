package proxy

import (
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/proxy/reload"
	"github.com/attunekv/attune/proxy/sockets"
)

// acceptPause is the time between attempts to accept a connection, while there are no file descriptors.
const acceptPause = 100 * time.Millisecond

// sessions owns the goroutines that serve clients, and those that accept them.
type sessions struct {
	proxy *Proxy
	// Sessions take no further commands when serving ends, and give up those that they have when running ends.
	serving, running context.Context
	wait             sync.WaitGroup
	// unattendedSince is the time from which connections may have waited for this program. It is zero after a start, as
	// systemd may have kept the listeners open.
	unattendedSince time.Time
}

// restore continues the connections of the former program, except at addresses that are no longer in the settings.
func (all *sessions) restore(former reload.State) {
	if !former.PausedAt.IsZero() {
		all.unattendedSince = former.PausedAt.Add(-pauseLimit)
	}
	for _, c := range former.Clients {
		pt, l := all.proxy.listenerAt(c.Listener)
		if l == nil {
			c.Conn.Close()
			continue
		}
		all.proxy.counts.open.Add(1)
		s := newSession(all.serving, all.running, pt, l, c.Conn)
		s.resume(&c, former.PausedAt)
		all.start(s)
	}
}

// listen accepts the connections of a listener once its port has started, until it is closed.
func (all *sessions) listen(pt *port, l net.Listener) {
	r := new(reader)
	if interruptible, ok := l.(interface{ SetDeadline(time.Time) error }); ok { // simulated ones are not
		r.setDeadline = interruptible.SetDeadline
		all.proxy.readers.join(r)
	}
	all.wait.Go(func() {
		defer all.proxy.readers.leave(r)
		<-pt.controllers.Started()
		all.accept(pt, l, r)
	})
}

func (all *sessions) accept(pt *port, l net.Listener, r *reader) {
	var queue acceptQueue
	queue.notePause(all.unattendedSince)
	for p := all.proxy; ; {
		conn, err := l.Accept()
		switch now := time.Now(); {
		case errors.Is(err, net.ErrClosed):
			return
		case errors.Is(err, os.ErrDeadlineExceeded):
			p.readers.hold(r)
			queue.notePause(now)
		case err != nil:
			pt.log.Warn("cannot accept a connection; raise the limit of open files if this repeats", zap.Error(err))
			sleep.For(all.serving, acceptPause)
			queue.notePause(now)
		case p.counts.open.Add(1) > int64(p.o.MaxConns):
			p.refuse(conn)
		default:
			p.counts.accepted.Add(1)
			s := newSession(all.serving, all.running, pt, l, conn)
			s.arrival.unreadSince = queue.openedAt(now)
			if s.arrival.unreadSince.IsZero() {
				s.noteWaitForStart(conn)
			}
			all.start(s)
		}
	}
}

// noteWaitForStart is called for a connection that may be older than the proxy.
func (s *session) noteWaitForStart(conn net.Conn) {
	s.arrival.unreadSince = sockets.OpenedAt(conn)
	if s.port.proxy.o.WasListening { // its client may have given up
		s.delay.note()
	}
}

// start runs a session that is counted as open.
func (all *sessions) start(s *session) {
	p := all.proxy
	p.readers.join(&s.reader)
	all.wait.Go(func() {
		<-s.port.controllers.Started()
		s.run()
		s.client.Close()
		p.counts.open.Add(-1)
		p.readers.leave(&s.reader)
		s.route.closeAll()
	})
}

// refuse ends a connection that exceeds MaxConns.
func (p *Proxy) refuse(conn net.Conn) {
	p.counts.open.Add(-1)
	p.counts.refused.Add(1)
	_, _ = conn.Write([]byte(tooManyConnections)) // the socket is empty, so this does not block
	conn.Close()
}
