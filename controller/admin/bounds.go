package admin

import (
	"bytes"
	"container/list"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
)

const (
	// maxHeader bounds the request line and the headers of a request, in bytes.
	maxHeader = 64 << 10
	// maxBody bounds the body of a request, in bytes. It does not apply to requests for /keys/.
	maxBody = 64 << 10
	// maxDiscarded is how many more bytes of an oversized body are read and discarded before the request is refused.
	maxDiscarded = 1 << 20
)

// connLimit bounds the connections of an HTTP server. A new connection displaces the one that has had no
// request for the longest time, so that idle clients cannot lock out health checks.
type connLimit struct {
	most int // 0: no limit

	mu   sync.Mutex
	open map[net.Conn]*list.Element // the element is in idle, unless a request is in progress
	idle list.List                  // connections without a request in progress, the longest idle first
}

func newConnLimit(most int) *connLimit {
	return &connLimit{most: most, open: make(map[net.Conn]*list.Element)}
}

// track is the [http.Server.ConnState] hook of the server.
func (l *connLimit) track(c net.Conn, state http.ConnState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	element, known := l.open[c]
	if known {
		l.idle.Remove(element)
	} else if state != http.StateNew {
		return // the connection was displaced
	}
	switch state {
	case http.StateNew, http.StateIdle:
		l.open[c] = l.idle.PushBack(c)
	case http.StateClosed, http.StateHijacked:
		delete(l.open, c)
	}
	if l.most == 0 || len(l.open) <= l.most {
		return
	}
	oldest := l.idle.Remove(l.idle.Front()).(net.Conn) // c itself, if all other connections are busy
	delete(l.open, oldest)
	if secure, ok := oldest.(*tls.Conn); ok {
		oldest = secure.NetConn() // closing a TLS connection writes to it, which may block on the client
	}
	oldest.Close()
}

// boundBody passes to next the requests whose body is complete and within maxBody. Without this check, a handler would
// mistake a form that it cannot read for an empty form.
func boundBody(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
		if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
			// Closing a connection with unread input resets it, and the client would not get the response.
			_, _ = io.CopyN(io.Discard, r.Body, maxDiscarded)
			http.Error(w, fmt.Sprintf("not executed: the request is too long: the limit is %d bytes", maxBody), http.StatusRequestEntityTooLarge)
			return
		}
		if err != nil {
			http.Error(w, "not executed: the request is incomplete", http.StatusBadRequest)
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		next.ServeHTTP(w, r)
	})
}
