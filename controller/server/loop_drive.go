package server

import (
	"slices"

	"github.com/attunekv/attune/controller/session"
)

// handle handles the events of a connection.
func (l *loop) handle(lc *loopConn) {
	if lc.gathered {
		l.flush()
		if !l.serves(lc) {
			return
		}
	}
	if lc.parked {
		// The client has sent more input, or disconnected. The loop reads only when the session can take input again;
		// until then, epoll would report the connection in every turn.
		l.watch(lc, noEvent)
		return
	}
	l.markActive(lc)
	if lc.unsent != nil {
		l.resume(lc)
		return
	}
	l.read(lc)
}

func (l *loop) markActive(lc *loopConn) {
	lc.active = l.now
	lc.info.active.Store(l.now.Unix())
}

// read reads from the wire once, and serves the commands. It reports whether the connection is
// still open.
func (l *loop) read(lc *loopConn) bool {
	l.skipSettledPauses(lc)
	if lc.tls != nil {
		return l.readTLS(lc)
	}
	n, err := lc.wire.read(lc.s.Space(0))
	return l.handleRead(lc, n, err)
}

// handleRead handles the result of a read into the session's space. It reports whether the connection is
// still open.
func (l *loop) handleRead(lc *loopConn, n int, err error) bool {
	switch {
	case err == errWouldBlock:
		lc.s.AwaitClient(0)
		return l.watch(lc, hasInput)
	case err != nil:
		l.close(lc)
		return false
	}
	lc.since = l.now
	lc.received(n)
	l.counters.Add(session.BytesRead, n)
	return l.drive(lc)
}

// drive steps the session until it wants input, or has to wait for the engine or the client. It
// reports whether the connection is still open.
func (l *loop) drive(lc *loopConn) bool {
	if l.awaitsDelivery(lc) {
		return true
	}
	for {
		if lc.after == session.WantMore && !l.readMore(lc) {
			lc.parked = true
			return true
		}
		lc.after = lc.s.Step(l.now, l.reader)
		if lc.after == session.WantAnswer {
			// The gathered responses are sent together with the awaited response, which saves a write.
			lc.parked = true
			return true
		}
		if lc.after == session.WantMore {
			continue
		}
		if segments, size, isCopy := lc.s.TakeOutput(); size > 0 {
			lc.unsent, lc.isCopy = segments, isCopy
			if lc.tls != nil {
				l.encrypt(lc, size)
			}
			if !l.gather(lc) && !l.send(lc) {
				return false
			}
			if lc.unsent != nil {
				lc.keepCipherOut()
				l.holdUnsent(lc, size)
				return l.watch(lc, hasRoom)
			}
		}
		switch lc.after {
		case session.WantInput:
			l.served = append(l.served, lc)
			if lc.tls != nil && (lc.tls.more || lc.tls.ended) {
				return l.decrypt(lc)
			}
			lc.s.AwaitClient(0)
			return l.watch(lc, hasInput)
		case session.WantClose:
			l.close(lc)
			return false
		case session.WantDetach:
			l.detach(lc)
			return false
		}
	}
}

// readMore reads the input that has already arrived. An error is left for the next read to report. A pump holds too little for a long
// pipeline: if it has to read on first, readMore returns false, and is to be called again when lc is answered.
func (l *loop) readMore(lc *loopConn) (done bool) {
	if lc.tls != nil {
		lc.readPlaintext()
		return true
	}
	space := lc.s.Space(0)
	n, _ := lc.wire.read(space)
	if n > 0 {
		lc.received(n)
		l.counters.Add(session.BytesRead, n)
	}
	p, isPump := lc.wire.(*pump)
	return !isPump || n == len(space) || !p.callAfterRead(lc.answered)
}

// resume continues a write that the socket did not take completely.
func (l *loop) resume(lc *loopConn) {
	if !l.send(lc) {
		return
	}
	if lc.unsent != nil {
		l.watch(lc, hasRoom)
		return
	}
	lc.since = l.now
	switch lc.after {
	case session.WantClose:
		l.close(lc)
	case session.WantDetach:
		l.detach(lc)
	default:
		l.drive(lc)
	}
}

// send writes as much of lc.unsent as the socket accepts, and leaves the rest in lc.unsent. It reports whether the
// connection is still open.
func (l *loop) send(lc *loopConn) bool {
	if stream := lc.stream; stream != nil && !slices.Contains(l.written, stream.Trunk()) {
		l.written = append(l.written, stream.Trunk())
	}
	for len(lc.unsent) > 0 {
		rest, n, err := lc.wire.write(lc.unsent)
		lc.unsent = rest
		if err == errWouldBlock {
			return true
		}
		l.counters.Add(session.BytesWritten, n)
		if err != nil || !l.unspill(lc) {
			l.close(lc)
			return false
		}
	}
	lc.unsent = nil
	lc.s.ReleaseOutput()
	return true
}

// attach begins to serve a connection that is new, comes from another loop, or was detached.
func (l *loop) attach(lc *loopConn) {
	wasDetached := lc.detached
	lc.detached = false
	if !wasDetached {
		l.live++
	}
	l.enter(lc)
	lc.active, lc.since, l.attached = l.now, l.now, l.now
	if lc.isSocket() && lc.tls == nil { // else the handshake may have read a command, which only decrypt finds
		lc.s.Input().NoticePauses(l.now)
	}
	switch {
	case lc.streamFailed, lc.s.IsRevokedApplication(): // closeRevoked may have missed it
		l.close(lc)
	case !l.watch(lc, hasInput):
	case wasDetached:
		l.drive(lc) // a long response has ended: continue with the commands behind it
	case lc.tls != nil:
		l.decrypt(lc) // a command may have come with the end of the handshake
	}
}

// readTLS implements read for a connection with TLS.
func (l *loop) readTLS(lc *loopConn) bool {
	if l.cipherIn == nil {
		l.cipherIn = make([]byte, tlsReadSize)
	}
	n, err := lc.wire.read(l.cipherIn)
	return l.handleReadTLS(lc, l.cipherIn[:n], err)
}

// handleReadTLS does the work of handleRead for a connection with TLS, from which ciphertext was read.
func (l *loop) handleReadTLS(lc *loopConn, ciphertext []byte, err error) bool {
	switch {
	case err == errWouldBlock:
		return l.watch(lc, hasInput)
	case err != nil:
		l.close(lc)
		return false
	}
	n := len(ciphertext)
	lc.since = l.now
	l.counters.Add(session.BytesRead, n)
	lc.tls.at.in = ciphertext[:n:n]
	lc.tls.lateInSocket = max(lc.tls.lateInSocket-n, 0)
	if !l.decrypt(lc) {
		return false
	}
	lc.keepCipherIn()
	return true
}

// decrypt passes the received plaintext to the session, and steps it. It reports whether the
// connection is still open.
func (l *loop) decrypt(lc *loopConn) bool {
	got := lc.readPlaintext()
	lc.s.Input().NoticePauses(l.now) // the connection may be new to the loop
	switch {
	case got > 0:
		return l.drive(lc) // drive calls decrypt again if more input remains
	case lc.tls.ended:
		l.close(lc)
		return false
	}
	lc.s.AwaitClient(0)
	return l.watch(lc, hasInput)
}

// tlsReadSize is the size of an unbatched read from a socket.
const tlsReadSize = 32 << 10
