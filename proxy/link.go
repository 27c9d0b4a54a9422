package proxy

import (
	"context"
	"net"
	"time"

	"github.com/attunekv/attune/internal/transport/mux"
	"github.com/attunekv/attune/internal/transport/rawio"
	"github.com/attunekv/attune/proxy/retry"
	"github.com/attunekv/attune/proxy/sockets"
)

const (
	// idleAfter is the time without use after which a link with its own connection is tested before it gets a round.
	idleAfter = 100 * time.Millisecond
	// longestExcuse is the wait after which a link blames its controller even if the trunk always has input for others.
	longestExcuse = 3 * time.Second
	// directWrite is the size of a round, in bytes, that an empty socket or stream takes without blocking.
	directWrite = mux.SmallWrite
)

// link is a session's way to a controller: a stream of its trunk, or else a connection of its own.
type link struct {
	to         *controller
	usedAt     time.Time
	sentAt     time.Time   // when send was last called
	generation uint64      // to.connections when the link was opened
	conn       net.Conn    // with TLS, if the controller has that
	socket     net.Conn    // beneath all wrappers
	stream     *mux.Stream // the same as socket, or nil
	owesLogin  bool        // the login is to go with the first requests
	in         buffer
	wait       wait
	deadline   time.Time // for reads of conn
	segments   [][]byte
	sending    chan struct{} // closed when a large round is written; nil if there is none
}

// newLink returns a link that is yet to be opened.
func newLink(to *controller) *link {
	// Responses leave half of the memory to requests, as a response that does not fit can be passed on in pieces.
	m := &to.port.proxy.memory
	return &link{to: to, generation: to.connections.Load(), in: buffer{memory: m, limit: m.limit / 2}}
}

func (l *link) openStream(trunk *mux.Trunk) (err error) {
	l.stream, err = trunk.Open()
	l.socket, l.conn = l.stream, l.stream
	return err
}

func openLink(ctx context.Context, to *controller, as login) (l *link, err error) {
	l = newLink(to)
	if trunk := to.trunkForLinks(); trunk != nil {
		err = l.openStream(trunk)
		if err == nil {
			l.conn, err = to.logIn(ctx, l.stream, as)
		}
		return l, err
	}
	l.conn, l.socket, err = to.dial(ctx, to.port.proxy.dialForCommands, as)
	l.stream, _ = l.socket.(*mux.Stream)
	return l, err
}

// isFit reports whether l can take the next round. Writes to a connection that the controller has closed would have an unknown
// outcome, and reads would count as repeated.
func (l *link) isFit(writes bool) bool {
	if len(l.in.bytes()) > 0 || l.generation != l.to.connections.Load() {
		return false
	}
	if writes && !l.to.responds() {
		return false
	}
	if l.stream == nil && time.Since(l.usedAt) < idleAfter {
		return true
	}
	input, ended := sockets.Peek(l.socket)
	return !input && !ended
}

// send writes requests. If that fails, so does the next read.
func (l *link) send(segments [][]byte) {
	size := 0
	for _, segment := range segments {
		size += len(segment)
	}
	l.segments, l.sentAt = segments, time.Now()
	if size <= directWrite {
		l.write(segments)
		return
	}
	// A controller stops reading while its responses are not read.
	sending := make(chan struct{})
	l.sending = sending
	go func() {
		defer close(sending)
		l.write(segments)
	}()
}

func (l *link) write(segments [][]byte) {
	if l.stream != nil {
		_, _ = l.stream.WriteAll(segments)
	} else {
		_, _ = rawio.WriteAll(l.conn, segments)
	}
}

// isStuck reports whether TCP sends the same packets again and again on the connection that the last requests have taken.
func (l *link) isStuck() bool {
	socket := l.socket
	if l.stream != nil {
		socket = l.stream.Socket()
	}
	return sockets.Retransmissions(socket) >= stuckAfter
}

// awaitsProxy reports whether a link that has waited so long should go on, as its response may be waiting for the proxy itself.
func (l *link) awaitsProxy(waited time.Duration) bool {
	return waited < longestExcuse && l.wait.ctx.Err() == nil && sockets.IsBehind(l.socket)
}

// awaitSent returns when l no longer refers to the requests of send. If they are still not sent after retry.WriteWait, it calls giveUp,
// which must close l.
func (l *link) awaitSent(giveUp func()) {
	if l.sending != nil {
		select {
		case <-l.sending:
		case <-time.After(retry.WriteWait): // a value that is too large is refused before it has arrived
			giveUp()
			<-l.sending
		}
		l.sending = nil
	}
	clear(l.segments)
	l.segments = nil
	l.in.shrink()
}

func (l *link) close() {
	l.socket.Close()
	l.in.release()
}

// appendSegment appends a request to segments, or extends the last of them.
func appendSegment(segments [][]byte, request []byte) [][]byte {
	if last := len(segments) - 1; last >= 0 && follows(segments[last], request) {
		segments[last] = segments[last][:len(segments[last])+len(request)]
		return segments
	}
	return append(segments, request)
}

// follows reports whether b begins in memory where a ends.
func follows(a, b []byte) bool { return cap(a) > len(a) && &a[:len(a)+1][len(a)] == &b[0] }
