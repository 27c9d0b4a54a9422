package testbed

import (
	"bufio"
	"bytes"
	"container/heap"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
)

const (
	// maxFrame is the longest frame that is forwarded, in bytes: a value of 128 MiB with its
	// metadata, and as much again.
	maxFrame = 256<<20 + 1
	// maxHello limits the first frame.
	maxHello = 1 << 10
	// maxQueued limits the bytes of a connection that wait until they are due; then no more are
	// read.
	maxQueued = 64 << 20
	bulk      = 3 // the class of streams
	kindHello = 0
)

// wire is a connection to a controller, with or without TLS.
type wire struct {
	net.Conn // for reads and writes
	tcp      *net.TCPConn
}

// wire adds TLS to c, if the network uses it: end is tls.Server or tls.Client.
func (n *Network) wire(c net.Conn, end func(net.Conn, *tls.Config) *tls.Conn) *wire {
	w := &wire{c, c.(*net.TCPConn)}
	if n.TLS != nil {
		w.Conn = end(c, n.TLS)
	}
	return w
}

// Read implements net.Conn. Controllers close connections without TLS's close_notify.
func (w *wire) Read(p []byte) (int, error) {
	k, err := w.Conn.Read(p)
	if err == io.ErrUnexpectedEOF {
		err = io.EOF
	}
	return k, err
}

// Close implements net.Conn, also without close_notify.
func (w *wire) Close() error { return w.tcp.Close() }

// SetLinger calls SetLinger on the TCP connection.
func (w *wire) SetLinger(sec int) error { return w.tcp.SetLinger(sec) }

// serve forwards one connection.
func (n *Network) serve(dialer *wire, to, target string) {
	defer dialer.Close()
	ctx, cancel := context.WithCancelCause(n.ctx)
	defer cancel(nil)
	stop := context.AfterFunc(ctx, func() { dialer.Close() })
	defer stop()

	r := bufio.NewReaderSize(dialer, 64<<10)
	_ = dialer.SetReadDeadline(time.Now().Add(Patience))
	class, hello, from, err := readHello(r)
	if err != nil {
		if ctx.Err() == nil && !gone(err) {
			n.note(fmt.Sprintf("to %s: %v", to, err))
		}
		return
	}
	_ = dialer.SetReadDeadline(time.Time{})
	l := link{from, to}
	err = n.open(ctx.Done(), l)
	if err == nil {
		sleep.For(ctx, n.delay(l))
		err = n.forward(ctx, cancel, l, class, hello, r, dialer, target)
	}
	if errors.Is(err, errReset) {
		_ = dialer.SetLinger(0) // close with RST instead of FIN
	}
}

// forward connects to the target and forwards until either side, or a rule, ends the connection.
func (n *Network) forward(ctx context.Context, cancel context.CancelCauseFunc, l link, class byte, hello []byte, r *bufio.Reader, dialer *wire, target string) error {
	c, err := (&net.Dialer{Timeout: 5 * time.Second}).DialContext(ctx, "tcp", target)
	if err != nil {
		return errReset // no listener: the dialer should get the same error as from the target
	}
	acceptor := n.wire(c, tls.Client)
	defer acceptor.Close()
	stop := context.AfterFunc(ctx, func() {
		if errors.Is(context.Cause(ctx), errReset) {
			_ = acceptor.SetLinger(0)
			_ = dialer.SetLinger(0)
		}
		acceptor.Close()
		dialer.Close()
	})
	defer stop()
	if _, err := acceptor.Write(append([]byte{class}, hello...)); err != nil {
		return err
	}

	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { cancel(n.forwardResponses(ctx, l, class, acceptor, dialer)) })
	wg.Go(func() { // a rule may end an idle connection
		for ctx.Err() == nil {
			rule, changed := n.rule(l)
			if rule.Mode == Reset {
				cancel(errReset)
				return
			}
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	})
	q := newQueue()
	wg.Go(func() { cancel(n.write(ctx, l, q, acceptor)) })
	err = n.read(ctx, l, class, r, q)
	if err == io.EOF {
		// Frames that the dialer sent before it closed the connection still arrive when they
		// are due.
		q.end()
	} else {
		cancel(err)
	}
	<-ctx.Done()
	return context.Cause(ctx)
}

// forwardResponses forwards the responses of the acceptor.
func (n *Network) forwardResponses(ctx context.Context, l link, class byte, acceptor, dialer net.Conn) error {
	links := []link{l}
	if class == bulk {
		links = append(links, link{l.to, l.from})
	}
	b := make([]byte, 64<<10)
	for {
		k, err := acceptor.Read(b)
		if err != nil {
			return err
		}
		if err := n.open(ctx.Done(), links...); err != nil {
			return err
		}
		if class == bulk {
			sleep.For(ctx, n.delay(links[1]))
		}
		if _, err := dialer.Write(b[:k]); err != nil {
			return err
		}
	}
}

// read reads frames from the dialer, applies the rule of the link, and queues them.
func (n *Network) read(ctx context.Context, l link, class byte, r *bufio.Reader, q *queue) error {
	for {
		// Most held data stays in the sender's buffers.
		if err := n.open(ctx.Done(), l); err != nil {
			return err
		}
		if !q.awaitCapacity(ctx.Done()) {
			return context.Cause(ctx)
		}
		frame, err := readNext(r, class)
		if err != nil {
			if ctx.Err() == nil && !gone(err) {
				n.note(fmt.Sprintf("%s to %s: %v", l.from, l.to, err))
			}
			return err
		}
		now := time.Now()
		if class == bulk || frame[4] == kindHello {
			q.put(frame, now.Add(n.delay(l)), false)
			continue
		}
		due, late := n.fate(l)
		for i := range due {
			q.put(frame, now.Add(due[i]), late[i])
		}
	}
}

// readNext reads one frame. For class Bulk it reads all bytes that have arrived, as a tunnel carries a whole
// connection.
func readNext(r *bufio.Reader, class byte) ([]byte, error) {
	if class != bulk {
		return readFrame(r, maxFrame)
	}
	if _, err := r.Peek(1); err != nil {
		return nil, err
	}
	b := make([]byte, r.Buffered())
	_, err := io.ReadFull(r, b)
	return b, err
}

// write writes frames when they are due.
func (n *Network) write(ctx context.Context, l link, q *queue, acceptor net.Conn) error {
	for {
		frame, ok := q.take(ctx.Done())
		if !ok {
			return io.EOF
		}
		if err := n.open(ctx.Done(), l); err != nil {
			return err
		}
		if _, err := acceptor.Write(frame); err != nil {
			return err
		}
	}
}

// readHello reads the class of a connection and its first frame, and returns them with the name
// of the sender.
func readHello(r *bufio.Reader) (class byte, frame []byte, from string, err error) {
	class, err = r.ReadByte()
	if err != nil {
		return 0, nil, "", err
	}
	frame, err = readFrame(r, maxHello)
	if err != nil {
		return 0, nil, "", err
	}
	// len 4, kind, "attn", version, class, cluster 8, from 8, to 8, then the name
	const name = 4 + 1 + 4 + 1 + 1 + 24
	if frame[4] != kindHello || len(frame) <= name || string(frame[5:9]) != "attn" || len(frame) < name+1+int(frame[name]) {
		return 0, nil, "", fmt.Errorf("first frame is not HELLO: %.60q", frame)
	}
	return class, frame, string(frame[name+1 : name+1+int(frame[name])]), nil
}

// readFrame reads one frame, including its length and kind.
func readFrame(r *bufio.Reader, most uint32) ([]byte, error) {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, err
	}
	size := binary.LittleEndian.Uint32(head[:])
	if size == 0 || size > most {
		return nil, fmt.Errorf("a frame of %d bytes", size)
	}
	// Beyond a megabyte the buffer grows as the bytes arrive, as the length may be wrong.
	var b bytes.Buffer
	b.Grow(len(head) + int(min(size, 1<<20)) + bytes.MinRead)
	b.Write(head[:])
	if _, err := io.CopyN(&b, r, int64(size)); err != nil {
		if err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		return nil, err
	}
	return b.Bytes(), nil
}

// gone reports whether err means that a connection has ended.
func gone(err error) bool {
	var op *net.OpError
	return err == io.EOF || errors.Is(err, io.ErrUnexpectedEOF) || errors.As(err, &op)
}

// queue has the frames of a connection until they are due.
type queue struct {
	mu     sync.Mutex // guards the fields below
	frames frames
	bytes  int
	last   time.Time // due time of the newest frame that was not reordered
	seq    uint64
	ended  bool
	filled chan struct{} // capacity 1: a frame may be due
	taken  chan struct{} // capacity 1: the queue may be below maxQueued
}

func newQueue() *queue {
	return &queue{filled: make(chan struct{}, 1), taken: make(chan struct{}, 1)}
}

// put adds a frame. Unless it is late, it is due after all frames that are not late.
func (q *queue) put(b []byte, due time.Time, late bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !late {
		if due.Before(q.last) {
			due = q.last
		}
		q.last = due
	}
	q.seq++
	q.bytes += len(b)
	heap.Push(&q.frames, timed{b, due, q.seq})
	sleep.Wake(q.filled)
}

// end makes take return false once no frame is left.
func (q *queue) end() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.ended = true
	sleep.Wake(q.filled)
}

// awaitCapacity waits until fewer than maxQueued bytes are queued. It returns false if gone is closed first.
func (q *queue) awaitCapacity(gone <-chan struct{}) bool {
	for {
		q.mu.Lock()
		ok := q.bytes < maxQueued
		q.mu.Unlock()
		if ok {
			return true
		}
		select {
		case <-q.taken:
		case <-gone:
			return false
		}
	}
}

// take waits until a frame is due and returns it. It returns false if the queue has ended and is empty, or if
// gone is closed.
func (q *queue) take(gone <-chan struct{}) ([]byte, bool) {
	for {
		q.mu.Lock()
		wait := time.Hour
		if len(q.frames) > 0 {
			wait = time.Until(q.frames[0].due)
			if wait <= 0 {
				f := heap.Pop(&q.frames).(timed)
				q.bytes -= len(f.b)
				q.mu.Unlock()
				sleep.Wake(q.taken)
				return f.b, true
			}
		} else if q.ended {
			q.mu.Unlock()
			return nil, false
		}
		q.mu.Unlock()
		t := time.NewTimer(wait)
		select {
		case <-q.filled:
		case <-t.C:
		case <-gone:
			t.Stop()
			return nil, false
		}
		t.Stop()
	}
}

// timed is a frame with its due time; seq breaks ties.
type timed struct {
	b   []byte
	due time.Time
	seq uint64
}

// frames is a min-heap by due time.
type frames []timed

func (f frames) Len() int { return len(f) }
func (f frames) Less(i, j int) bool {
	if !f[i].due.Equal(f[j].due) {
		return f[i].due.Before(f[j].due)
	}
	return f[i].seq < f[j].seq
}
func (f frames) Swap(i, j int) { f[i], f[j] = f[j], f[i] }
func (f *frames) Push(x any)   { *f = append(*f, x.(timed)) }
func (f *frames) Pop() any {
	old := *f
	x := old[len(old)-1]
	old[len(old)-1] = timed{}
	*f = old[:len(old)-1]
	return x
}
