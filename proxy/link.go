package proxy

import (
	"context"
	"time"

	"github.com/attunekv/attune/internal/transport/mux"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/retry"
	"github.com/attunekv/attune/proxy/upstream"
)

const (
	// longestExcuse is the wait after which a link blames its controller even if the trunk always has input for others.
	longestExcuse = 3 * time.Second
	// directWrite is the size of a round, in bytes, that an empty socket or stream takes without blocking.
	directWrite = mux.SmallWrite
)

type attempt = retry.Attempt[*upstream.Controller]

// wait says how long a link waits for responses.
type wait struct {
	ctx        context.Context // that of the session
	attempt    attempt
	isGreeting bool // no write has been sent yet
	mayBeSlow  bool // a slow response says nothing about the controller
}

// link is a session's way to a controller, with the responses that it has read there.
type link struct {
	to        *upstream.Controller
	usedAt    time.Time
	sentAt    time.Time // when send was last called
	conn      upstream.Conn
	owesLogin bool // the login is to go with the first requests
	in        buffer
	wait      wait
	deadline  time.Time // for reads of conn
	segments  [][]byte
	sending   chan struct{} // closed when a large round is written; nil if there is none
}

// newLink returns the link for a connection to a controller.
func newLink(to *upstream.Controller, conn upstream.Conn, m *memory) *link {
	// Responses leave half of the memory to requests, as a response that does not fit can be passed on in pieces.
	return &link{to: to, conn: conn, in: buffer{memory: m, limit: m.limit / 2}}
}

// isFit reports whether l can take the next round. Writes to a connection that the controller has closed would have an unknown
// outcome, and reads would count as repeated.
func (l *link) isFit(writes bool) bool {
	if len(l.in.bytes()) > 0 || (writes && !l.to.Responds()) {
		return false
	}
	return l.conn.IsFit(l.usedAt)
}

// send writes requests. If that fails, so does the next read.
func (l *link) send(segments [][]byte) {
	size := 0
	for _, segment := range segments {
		size += len(segment)
	}
	l.segments, l.sentAt = segments, time.Now()
	if size <= directWrite {
		l.conn.WriteAll(segments)
		return
	}
	// A controller stops reading while its responses are not read.
	sending := make(chan struct{})
	l.sending = sending
	go func() {
		defer close(sending)
		l.conn.WriteAll(segments)
	}()
}

// awaitsProxy reports whether a link that has waited so long should go on, as its response may be waiting for the proxy itself.
func (l *link) awaitsProxy(waited time.Duration) bool {
	return waited < longestExcuse && l.wait.ctx.Err() == nil && l.conn.IsBehind()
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
	l.conn.Abort()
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

// resetsTrunk reports whether the trunk of l is reset at once if the attempt leaves a silent controller.
func (l *link) resetsTrunk(a *attempt) bool {
	return l.conn.IsStream() && a.Kind != retry.Reads && a.Numbers.Once != protocol.OnceAll
}
