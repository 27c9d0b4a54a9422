package proxy

import (
	"bytes"
	"errors"
	"io"
	"os"
	"time"

	"github.com/attunekv/attune/internal/transport/rawio"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/retry"
)

// lastResponses is how long a tunnel passes responses on after the end of the client's input, while none arrives.
const lastResponses = time.Second

// needsTunnel reports whether a command belongs to one controller, so that it cannot be continued or repeated at another.
func needsTunnel(r *protocol.Request) bool {
	crawls := r.Kind == protocol.Dump && string(r.Args[0]) != "cachedump"
	return crawls || r.Kind == protocol.Watch || r.Kind == protocol.Shutdown
}

// tunnel copies bytes in both directions for the rest of the connection, without failover.
func (s *session) tunnel() {
	s.finishRound()
	s.out.flush()
	s.ended = s.ended || s.isAbandoned
	if s.ended {
		return
	}
	s.ended = true
	defer s.route.closeAll()
	s.leaveReaders() // it has no place between two commands
	a := retry.Single(s.port.controllers, s.port.controllers.Current(), retry.Writes, time.Now())
	connected := false
	if a.At != nil {
		_, err := s.connect(&a)
		connected = err == nil
	}
	if !connected {
		s.out.add(s.request.AppendError(nil, s.explain(retry.Alone).Text))
		return
	}
	l := s.route.link
	l.conn.SetDeadline(time.Time{})
	inputEnded := make(chan struct{})
	go func() {
		defer close(inputEnded)
		_, _ = io.Copy(l.conn.Conn, io.MultiReader(bytes.NewReader(s.in.bytes()), s.client)) // either side may end
		l.conn.SetReadDeadline(time.Now().Add(lastResponses))
	}()
	s.passResponses(l, inputEnded)
	l.conn.Abort()
	s.client.Close()
	<-inputEnded
}

// passResponses copies from a tunnel to the client, until either ends. inputEnded is closed at the end of the client's input. Only a
// watch outlasts that by more than lastResponses, and it does so as at a controller.
func (s *session) passResponses(l *link, inputEnded <-chan struct{}) {
	isWatch := s.request.Kind == protocol.Watch
	var hasBegun, endsLine, wasTold bool
	for buf := make([]byte, ownBuffer/2); !s.out.broken; {
		n, err := l.conn.Read(buf)
		s.out.add(buf[:n])
		if n > 0 && !hasBegun {
			hasBegun = true
			isWatch = isWatch && buf[0] == 'O' // no refusal begins as OK does
		}
		if n > 0 {
			endsLine = buf[n-1] == '\n'
		}
		isIdle := errors.Is(err, os.ErrDeadlineExceeded)
		goesOn := isWatch && s.serving.Err() == nil
		s.out.flush()
		if err != nil && !(isIdle && goesOn) {
			return
		}
		select {
		case <-inputEnded:
		default:
			continue
		}
		l.conn.SetReadDeadline(time.Now().Add(lastResponses))
		if goesOn && !wasTold && endsLine {
			wasTold = true
			s.out.add([]byte(protocol.WatcherInputEnded))
			s.out.flush()
		}
		if _, err := rawio.Unwrap(s.client).Write(nil); err != nil { // the client's machine has reset the connection
			return
		}
	}
}
