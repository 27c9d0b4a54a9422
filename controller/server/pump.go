package server

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"github.com/attunekv/attune/controller/session"
)

// pump makes a wire of any [net.Conn], with a goroutine for each direction. It serves where a loop has no epoll: in the simulation,
// and on systems other than Linux. It holds up to [session.InputSize] bytes of input and [session.HighWater] bytes of output, and
// neither while it is idle.
type pump struct {
	bufferedWire
	srv              *Server
	socket           net.Conn
	reading, writing sync.WaitGroup

	mu       sync.Mutex   // guards the rest
	taken    sync.Cond    // in has shrunk, or stopped was set
	in       []byte       // a part of inBuffer
	inBuffer *inputBuffer // nil while in is empty
	out      []byte       // the beginning of an outputBuffer; while there is any, a goroutine writes it
	readErr  error        // it follows in
	writeErr error
	stopped  bool                  // nothing more is to be read
	ready    func(inDelivery bool) // the notification that was asked for, or nil
	toWrite  bool                  // which one that is
	isBehind bool                  // the last read has taken all that fitted, so more input may have arrived
	caughtUp func()                // see callAfterRead; or nil
}

var _ wire = (*pump)(nil)

// A pump borrows its buffers, so that the bytes that pass through it leave no garbage.
type (
	inputBuffer  [session.InputSize]byte
	outputBuffer [session.HighWater]byte
)

var (
	inputBuffers  = sync.Pool{New: func() any { return new(inputBuffer) }}
	outputBuffers = sync.Pool{New: func() any { return new(outputBuffer) }}
)

func (srv *Server) newPump(c net.Conn, report func(inDelivery bool)) *pump {
	p := &pump{srv: srv, socket: c}
	p.bufferedWire = bufferedWire{p, report}
	p.taken.L = &p.mu
	p.reading.Go(p.receive)
	return p
}

// firstRead is the size of the buffer with which a pump waits for input, in bytes.
const firstRead = 2 << 10

// receive reads from the socket until that fails, or the pump is stopped.
func (p *pump) receive() {
	first := make([]byte, firstRead)
	isBehind := false
	for room := session.InputSize; room > 0; room = p.awaitInputRoom() {
		var input []byte
		var err error
		if !isBehind {
			var n int
			n, err = p.socket.Read(first[:min(room, len(first))])
			input = first[:n]
		}
		mayHaveMore := isBehind || len(input) == len(first)
		var borrowed *inputBuffer
		if mayHaveMore && len(input) < room && err == nil {
			borrowed = inputBuffers.Get().(*inputBuffer)
			input, err = p.readOn(input, borrowed[:room])
		}
		isBehind = len(input) == room && err == nil
		p.deliver(input, isBehind, err)
		if borrowed != nil {
			inputBuffers.Put(borrowed)
		}
	}
}

// readOn fills buffer with first and the input that has arrived behind it, and returns these bytes. A multi-get that reached its session in two
// parts would take two barriers. Package net has no read that does not wait, so this waits for up to a millisecond.
func (p *pump) readOn(first, buffer []byte) ([]byte, error) {
	had := copy(buffer, first)
	p.setReadDeadline(time.Now().Add(time.Millisecond))
	n, err := p.socket.Read(buffer[had:])
	p.setReadDeadline(time.Time{})
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = nil
	}
	return buffer[:had+n], err
}

// setReadDeadline leaves the deadline by which the pump was stopped.
func (p *pump) setReadDeadline(at time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.stopped {
		p.socket.SetReadDeadline(at)
	}
}

// deliver copies the result of a read, for which there must be room.
func (p *pump) deliver(input []byte, isBehind bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.in)+len(input) > cap(p.in) {
		if p.inBuffer == nil {
			p.inBuffer = inputBuffers.Get().(*inputBuffer)
		}
		p.in = append(p.inBuffer[:0], p.in...)
	}
	p.in, p.readErr = append(p.in, input...), err
	p.isBehind = isBehind
	p.notifyLocked()
	if p.caughtUp != nil {
		p.caughtUp()
		p.caughtUp = nil
	}
}

// awaitInputRoom waits until there is room for more input. It returns that in bytes, or 0 if reading is over.
func (p *pump) awaitInputRoom() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.readErr == nil && !p.stopped {
		if len(p.in) < session.InputSize {
			return session.InputSize - len(p.in)
		}
		p.taken.Wait()
	}
	return 0
}

// callAfterRead reports whether input may have arrived that was not read yet. If so, it has done called as soon as that is known, which
// takes up to a millisecond.
func (p *pump) callAfterRead(done func()) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isBehind && len(p.in) > 0 {
		done()
	} else if p.isBehind {
		p.caughtUp = done
	}
	return p.isBehind
}

// TryRead implements [buffered].
func (p *pump) TryRead(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.in) == 0 {
		return 0, p.readErr
	}
	n := copy(b, p.in)
	p.in = p.in[n:]
	if len(p.in) == 0 {
		inputBuffers.Put(p.inBuffer)
		p.in, p.inBuffer = nil, nil
	}
	p.taken.Signal()
	return n, nil
}

// TryWrite implements [buffered].
func (p *pump) TryWrite(segments [][]byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.writeErr != nil {
		return 0, p.writeErr
	}
	had := len(p.out)
	for i, segment := range segments {
		n := min(len(segment), session.HighWater-len(p.out))
		if n > 0 && p.out == nil {
			p.out = outputBuffers.Get().(*outputBuffer)[:0]
		}
		p.out = append(p.out, segment[:n]...)
		segments[i] = segment[n:]
	}
	if had == 0 && len(p.out) > 0 {
		p.writing.Go(p.send)
	}
	return len(p.out) - had, nil
}

// send writes to the socket until no output is left, or that fails.
func (p *pump) send() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.out) > 0 && p.writeErr == nil {
		out := p.out
		p.mu.Unlock()
		n, err := p.socket.Write(out)
		p.mu.Lock()
		p.out, p.writeErr = append(p.out[:0], p.out[n:]...), err
		p.notifyLocked()
	}
	outputBuffers.Put((*outputBuffer)(p.out[:session.HighWater]))
	p.out = nil
}

// Notify implements [buffered].
func (p *pump) Notify(toWrite bool, ready func(inDelivery bool)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ready, p.toWrite = ready, toWrite
	p.notifyLocked()
}

func (p *pump) notifyLocked() {
	isReady := len(p.in) > 0 || p.readErr != nil
	if p.toWrite {
		isReady = len(p.out) < session.HighWater || p.writeErr != nil
	}
	if ready := p.ready; ready != nil && isReady {
		p.ready = nil
		ready(false)
	}
}

// Unread implements [buffered].
func (p *pump) Unread() (bytes int, open bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.in), p.readErr == nil
}

func (p *pump) isReset() bool {
	p.mu.Lock()
	isWriting, err := len(p.out) > 0, p.writeErr
	p.mu.Unlock()
	if err == nil && !isWriting {
		_, err = p.socket.Write(nil)
	}
	return err != nil
}

// finish returns when both goroutines have ended. The client gets as long for the rest of the output as for any response: until the
// idle timeout, or the end of a drain.
func (p *pump) finish() {
	p.mu.Lock()
	p.stopped = true
	p.socket.SetReadDeadline(time.Now())
	p.taken.Signal()
	p.mu.Unlock()
	p.reading.Wait()

	env := p.srv.env
	if idle := env.InUse().IdleTimeout; idle > 0 {
		p.socket.SetWriteDeadline(time.Now().Add(idle))
	}
	defer context.AfterFunc(env.Ctx, func() { p.socket.Close() })()
	defer context.AfterFunc(p.srv.stopping, func() {
		left := time.Until(p.srv.drainDeadline())
		p.socket.SetWriteDeadline(time.Now().Add(max(left, lastRead)))
	})()
	p.writing.Wait()
}

// close calls onClose only when the output is sent, so that max-conns bounds the pumps.
func (p *pump) close(how ending, onClose func()) {
	p.srv.background.Go(func() {
		defer onClose()
		if how == cutShort {
			p.socket.Close()
		}
		p.finish()
		isRestLost := how != cutShort && errors.Is(p.writeErr, os.ErrDeadlineExceeded)
		if isRestLost && p.srv.drainIsOver() {
			p.srv.counts.aborted.Add(1)
		}
		if tcp, ok := p.socket.(*net.TCPConn); ok && how == reset {
			_ = tcp.SetLinger(0) // it fails only if the connection is closed
		}
		p.socket.Close()
	})
}

func (p *pump) release() (net.Conn, error) {
	p.finish()
	p.socket.SetDeadline(time.Time{})
	if len(p.in) == 0 {
		return p.socket, nil
	}
	return readAhead{p.socket, io.MultiReader(bytes.NewReader(p.in), p.socket)}, nil
}

// readAhead is a connection of which some input was read already.
type readAhead struct {
	net.Conn
	all io.Reader
}

func (c readAhead) Read(b []byte) (int, error) { return c.all.Read(b) }
