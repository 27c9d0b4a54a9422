package server

import "github.com/attunekv/attune/controller/session"

// watch sets the event at which the loop handles a connection next. It reports whether the connection is still open.
func (l *loop) watch(lc *loopConn, e event) bool {
	if lc.wire.watch(e) != nil {
		l.close(lc)
		return false
	}
	return true
}

func (l *loop) close(lc *loopConn) {
	l.leave(lc)
	l.live--
	lc.spilled.free()
	end := l.srv.endSession(lc.s)
	switch {
	case end == session.EndAsTrunk:
		l.passOnTrunk(lc)
		return
	case lc.tls == nil:
	case end == session.EndWithAlert:
		lc.wire.write([][]byte{fatalAlert})
	default:
		lc.closeNotify()
	}
	how := orderly
	if end != session.EndOrderly {
		how = reset
	} else if lc.unsent != nil {
		how = cutShort
	}
	lc.wire.close(how, lc.onClose)
}

// closeNotify sends the close_notify alert, unless a response is partly sent.
func (lc *loopConn) closeNotify() {
	if lc.unsent == nil && !lc.gathered {
		_ = lc.tls.Close()
		lc.wire.write([][]byte{lc.tls.at.out})
	}
}

// passOnTrunk gives the socket of a connection that has left the loop to serveTrunk.
func (l *loop) passOnTrunk(lc *loopConn) {
	_ = lc.wire.watch(noEvent) // that needs no resources
	l.srv.background.Go(func() {
		socket, err := lc.wire.release()
		if err != nil { // the proxy connects again
			lc.onClose()
			return
		}
		l.srv.serveTrunk(socket, lc.tls, lc.info, lc.onClose)
	})
}
