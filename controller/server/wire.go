package server

import (
	"net"
	"time"

	"github.com/attunekv/attune/internal/transport/rawio"
)

// wire is a connection as its loop uses it: a socket in epoll, a stream of a trunk, or a pump. Only awaitRoom and release wait.
type wire interface {
	// queued is [session.Socket.Queued], without regard to TLS.
	queued() (bytes int, connected bool)
	// read returns some input, or errWouldBlock, or why no further input follows.
	read(b []byte) (int, error)
	// write takes some of segments and returns the rest, or returns errWouldBlock, or why it takes no further output. It may
	// modify the slice.
	write(segments [][]byte) (rest [][]byte, n int, err error)
	// watch has the loop handle the connection at an event. It must be called again after each event. An event may come without
	// cause, and after the loop has begun to watch for another. Errors: the system lacks resources.
	watch(event) error
	// awaitRoom is for a detached connection. It returns once write may succeed, and otherwise within a short time.
	awaitRoom()
	// isReset is [session.Receiver.IsReset].
	isReset() bool
	// close ends the connection, and calls onClose when that is done.
	close(how ending, onClose func())
	// release returns the connection for other use, in place of close. After an error, it is closed.
	release() (net.Conn, error)
}

// event is what a loop waits for at a wire.
type event uint8

const (
	noEvent  event = iota
	hasInput       // or the input has ended
	hasRoom        // for output, or writes fail
)

// ending is how a wire is closed.
type ending uint8

const (
	orderly  ending = iota // what was written is still sent
	reset                  // the client then gets an error in place of the end of its input, if the connection can express that
	cutShort               // a response is incomplete, so what was written need not be sent
)

// buffered is a connection whose bytes other goroutines move to and from the network. The methods are those of [mux.Stream].
type buffered interface {
	TryRead(b []byte) (int, error)
	TryWrite(segments [][]byte) (int, error)
	Notify(toWrite bool, ready func(inDelivery bool))
	Unread() (bytes int, open bool)
}

// bufferedWire is the part of a wire that streams and pumps have in common.
type bufferedWire struct {
	conn   buffered
	report func(inDelivery bool) // passes an event to the loop
}

func (w *bufferedWire) read(b []byte) (int, error) {
	n, err := w.conn.TryRead(b)
	if n == 0 && err == nil {
		return 0, errWouldBlock
	}
	return n, err
}

func (w *bufferedWire) write(segments [][]byte) (rest [][]byte, n int, err error) {
	n, err = w.conn.TryWrite(segments)
	rest = rawio.Skip(segments, 0)
	if n == 0 && len(rest) > 0 && err == nil {
		err = errWouldBlock
	}
	return rest, n, err
}

func (w *bufferedWire) watch(e event) error {
	if e != noEvent {
		w.conn.Notify(e == hasRoom, w.report)
	}
	return nil
}

func (w *bufferedWire) awaitRoom() {
	room := make(chan struct{})
	w.conn.Notify(true, func(bool) { close(room) })
	select {
	case <-room:
	case <-time.After(sweepEvery):
	}
}

func (w *bufferedWire) queued() (bytes int, connected bool) { return w.conn.Unread() }

// wouldBlock is the temporary net.Error for an empty input buffer, and for a wire that is not ready.
type wouldBlock struct{}

var errWouldBlock error = wouldBlock{}

func (wouldBlock) Error() string { return "no input is buffered" }

func (wouldBlock) Timeout() bool { return true }

func (wouldBlock) Temporary() bool { return true }
