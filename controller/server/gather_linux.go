package server

import (
	"bytes"

	"golang.org/x/sys/unix"

	"github.com/attunekv/attune/controller/session"
	"github.com/attunekv/attune/internal/transport/rawio"
)

// gather adds a response to the batched write, if lc has nothing else to send in this turn, and reports whether
// it did. If lc does send more later, flush runs first.
func (l *loop) gather(lc *loopConn) bool {
	t := &l.turn
	tlsPending := lc.tls != nil && (lc.tls.more || lc.tls.ended)
	moreFollows := lc.after != session.WantInput || tlsPending
	if !t.open || moreFollows || !lc.isSocket() {
		return false
	}
	var parts [3][]byte // a large value, with what precedes and follows it
	copy(parts[:], lc.unsent)
	head, value, tail := parts[0], parts[1], parts[2]
	copied := len(head) + len(tail)
	if len(lc.unsent) > len(parts) || copied > smallSend {
		return false
	}
	if len(t.sends) == maxTurn || t.values >= maxValues || len(t.out)+copied > maxCopied {
		l.flush()
	}
	t.sends = append(t.sends, rawio.Transfer{FD: lc.fd, B: t.copy(head), Value: value, Tail: t.copy(tail)})
	t.values += len(value)
	t.senders = append(t.senders, lc)
	lc.gathered, lc.unsent = true, nil
	lc.s.ReleaseOutput()
	return true
}

// copy returns a copy of b that is valid until the end of the next flush.
func (t *turn) copy(b []byte) []byte {
	from := len(t.out)
	t.out = append(t.out, b...)
	return t.out[from:]
}

// flush sends the gathered responses.
func (l *loop) flush() {
	t := &l.turn
	if len(t.sends) == 0 {
		return
	}
	t.batch.Write(t.sends)
	for i := range t.sends {
		send, lc := &t.sends[i], t.senders[i]
		t.senders[i] = nil
		lc.gathered = false
		l.counters.Add(session.BytesWritten, max(send.N, 0))
		switch {
		case send.N == send.Len():
		case send.Errno == 0 || send.Errno == unix.EAGAIN || send.Errno == unix.EINTR:
			lc.unsent = [][]byte{bytes.Clone(send.B), send.Value, bytes.Clone(send.Tail)}
			lc.unsent = rawio.Skip(lc.unsent, max(send.N, 0))
			l.holdUnsent(lc, send.Len())
			l.watch(lc, hasRoom)
		default:
			l.close(lc)
		}
		send.Value = nil
	}
	t.sends, t.senders, t.out, t.values = t.sends[:0], t.senders[:0], t.out[:0], 0
}
