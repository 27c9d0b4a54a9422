package proxy

import (
	"bytes"
	"io"
	"time"

	"github.com/attunekv/attune/internal/report/failure"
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
	a := retry.Single(s.port, s.port.Current(), retry.Writes, time.Now())
	connected := false
	if a.At != nil {
		_, err := s.connect(&a)
		connected = err == nil
	}
	if !connected {
		s.out.add(s.request.AppendError(nil, failure.ProxyAlone.Error()))
		return
	}
	l := s.route.link
	l.conn.SetDeadline(time.Time{})
	inputEnded := make(chan struct{})
	go func() {
		defer close(inputEnded)
		_, _ = io.Copy(l.conn, io.MultiReader(bytes.NewReader(s.in.bytes()), s.client)) // either side may end
		l.conn.SetReadDeadline(time.Now().Add(lastResponses))
	}()
	for buf := make([]byte, ownBuffer/2); !s.out.broken; {
		n, err := l.conn.Read(buf)
		s.out.add(buf[:n])
		s.out.flush()
		if err != nil {
			break
		}
		select {
		case <-inputEnded:
			l.conn.SetReadDeadline(time.Now().Add(lastResponses))
		default:
		}
	}
	l.socket.Close()
	s.client.Close()
	<-inputEnded
}
