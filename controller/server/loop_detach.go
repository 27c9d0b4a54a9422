package server

import (
	"io"
	"net"
	"os"
	"slices"
	"time"

	"github.com/attunekv/attune/controller/session"
)

// detach streams a long response on a new goroutine, which then returns the connection to the loop.
func (l *loop) detach(lc *loopConn) {
	if !l.watch(lc, noEvent) {
		return
	}
	l.leave(lc)
	lc.detached = true
	if slices.Contains(l.served, lc) { // flushTallies must not touch it
		l.served = slices.DeleteFunc(l.served, func(served *loopConn) bool { return served == lc })
		lc.s.Finish(time.Since(lc.since))
	}
	if lc.tls != nil {
		lc.keepCipherIn()
	}
	l.srv.background.Go(func() {
		var w io.Writer = detachedWriter{lc, l.srv}
		if lc.tls != nil {
			w = encryptingWriter{lc.tls, w}
		}
		lc.streamFailed = lc.s.Stream(w, lc) != nil
		l.post(lc) // cannot fail: the loop does not end while lc counts as live
	})
}

var _ session.Receiver = (*loopConn)(nil)

// HasDisconnected implements [session.Receiver].
func (lc *loopConn) HasDisconnected() bool {
	var discarded [512]byte
	_, err := lc.wire.read(discarded[:])
	return err != nil && err != errWouldBlock
}

// IsReset implements [session.Receiver].
func (lc *loopConn) IsReset() bool { return lc.wire.isReset() }

// detachedWriter writes to a detached connection, and waits if necessary.
type detachedWriter struct {
	lc  *loopConn
	srv *Server
}

func (w detachedWriter) Write(b []byte) (wrote int, err error) {
	timeout := w.srv.env.InUse().IdleTimeout
	last := time.Now()
	for wrote < len(b) {
		_, n, err := w.lc.wire.write([][]byte{b[wrote:]})
		switch {
		case err == nil:
			wrote += n
			last = time.Now()
			if stream := w.lc.stream; stream != nil {
				stream.Trunk().Flush()
			}
		case err != errWouldBlock:
			return wrote, err
		case timeout > 0 && time.Since(last) > timeout:
			return wrote, os.ErrDeadlineExceeded
		case w.srv.drainIsOver():
			return wrote, net.ErrClosed
		default:
			w.lc.wire.awaitRoom()
		}
	}
	return wrote, nil
}
