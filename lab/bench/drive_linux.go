package bench

import (
	"fmt"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/attunekv/attune/internal/transport/rawio"
)

var bestDriver = epollDriver

// epollDriver runs all connections of a worker in one loop: on a shared machine the generator
// must not use more CPU than the server.
var epollDriver = &driver{attach: attachFD, run: runEpoll}

// fdLink is a nonblocking socket.
type fdLink int

func (fd fdLink) close() { unix.Close(int(fd)) }

// attachFD duplicates the socket and closes the original, as the runtime's own poller also
// watches that one and would wake up for every response.
func attachFD(c net.Conn) (link, error) {
	defer c.Close()
	sc, ok := c.(syscall.Conn)
	if !ok {
		return nil, fmt.Errorf("%T has no file descriptor", c)
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return nil, err
	}
	fd := -1
	if e := raw.Control(func(orig uintptr) {
		fd, err = unix.FcntlInt(orig, unix.F_DUPFD_CLOEXEC, 0)
	}); e != nil {
		return nil, e
	}
	if err != nil {
		return nil, fmt.Errorf("duplicate socket: %w", err)
	}
	return fdLink(fd), nil
}

// A poller is a worker under epoll.
type poller struct {
	w     *worker
	ep    int
	timer int // a timerfd, for the open loop; -1 without

	// batch makes the socket calls of a turn together; nil if the system cannot.
	batch *rawio.Batch
	calls []rawio.Transfer
	of    []*stream // the stream of each of calls

	// spare has the send buffers of streams that have sent everything. With a buffer for each of thousands of
	// connections, page faults and cache misses would take the CPU that the server is measured with.
	spare [][]byte

	// The next due request of the open loop, in the order of the schedule: request cycle of
	// streams[turn].
	turn  int
	cycle int64
	armed int64 // the time for which the timer is set; 0 if it is stopped
}

// maxConnsPerTurn is the most connections that one turn of the loop handles. The server works on the requests of one
// turn while the next is prepared, and the responses of a turn share one reading of the clock.
const maxConnsPerTurn = 16

// timerEvent marks events of the timer. The data of other events is the slot of a stream.
const timerEvent = -1

func runEpoll(w *worker) {
	q := &poller{w: w, timer: -1}
	if err := q.open(); err != nil {
		for _, s := range w.streams {
			if s.link != nil {
				w.drop(s, err)
			}
		}
		return
	}
	defer q.close()
	q.batch, _ = rawio.NewBatch(maxConnsPerTurn)
	if q.batch != nil {
		defer q.batch.Close()
	}

	now := clock()
	if w.p.interval == 0 {
		for _, s := range w.streams {
			q.flush(s, now)
		}
	}
	events := make([]unix.EpollEvent, maxConnsPerTurn)
	for ; !w.done(now); now = clock() {
		if w.p.interval > 0 {
			q.schedule(now)
		}
		n, err := unix.EpollWait(q.ep, events, int(tick/time.Millisecond))
		if err != nil && err != unix.EINTR {
			panic(fmt.Sprintf("epoll_wait: %v", err)) // possible only with an invalid descriptor
		}
		q.turnOf(events[:max(n, 0)])
		w.answered.Store(w.ops() + w.errors)
	}
}

func (q *poller) open() (err error) {
	q.ep, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return fmt.Errorf("epoll_create: %w", err)
	}
	defer func() {
		if err != nil {
			q.close()
		}
	}()
	for _, s := range q.w.streams {
		if s.link == nil {
			continue
		}
		if err := q.control(unix.EPOLL_CTL_ADD, int(s.link.(fdLink)), unix.EPOLLIN, s.slot); err != nil {
			return err
		}
	}
	if q.w.p.interval > 0 {
		// The timeout of epoll_wait is in milliseconds, which is too coarse.
		q.timer, err = unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK)
		if err != nil {
			return fmt.Errorf("timerfd_create: %w", err)
		}
		return q.control(unix.EPOLL_CTL_ADD, q.timer, unix.EPOLLIN, timerEvent)
	}
	return nil
}

func (q *poller) close() {
	unix.Close(q.ep)
	if q.timer >= 0 {
		unix.Close(q.timer)
	}
}

func (q *poller) control(op, fd int, events uint32, data int) error {
	if err := unix.EpollCtl(q.ep, op, fd, &unix.EpollEvent{Events: events, Fd: int32(data)}); err != nil {
		return fmt.Errorf("epoll_ctl: %w", err)
	}
	return nil
}

// schedule starts the due requests of an open loop, and sets the timer for the next one.
func (q *poller) schedule(now int64) {
	p := q.w.p
	end := p.end.Load()
	for {
		s := q.w.streams[q.turn]
		n := q.cycle*int64(len(s.t.streams)) + int64(s.id)
		due := p.due(n)
		if n >= p.limit || due >= end {
			q.arm(0, now) // else an expired timer would wake the loop again and again
			return
		}
		if due > now {
			q.arm(due, now)
			return
		}
		q.flush(s, now)
		q.turn++
		if q.turn == len(q.w.streams) {
			q.turn = 0
			q.cycle++
		}
	}
}

// arm sets the timer to due; 0 stops it.
func (q *poller) arm(due, now int64) {
	if q.armed == due {
		return
	}
	q.armed = due
	var t unix.ItimerSpec
	if due > 0 {
		t.Value = unix.NsecToTimespec(due - now)
	}
	if err := unix.TimerfdSettime(q.timer, 0, &t, nil); err != nil {
		panic(fmt.Sprintf("timerfd_settime: %v", err)) // as for epoll_wait
	}
}

// turnOf reads the available bytes of all events, and then starts the requests that may follow.
func (q *poller) turnOf(events []unix.EpollEvent) {
	q.calls, q.of = q.calls[:0], q.of[:0]
	for _, e := range events {
		if e.Fd == timerEvent {
			continue // schedule checks the clock, and setting the timer again clears it
		}
		if s := q.w.streams[e.Fd]; s.link != nil && e.Events&^unix.EPOLLOUT != 0 {
			q.calls, q.of = append(q.calls, rawio.Transfer{FD: int(s.link.(fdLink)), B: s.readBuffer()}), append(q.of, s)
		} else {
			q.flush(s, clock())
		}
	}
	q.batch.Read(q.calls)
	now, writes := clock(), 0
	for i, s := range q.of {
		if err := received(s, &q.calls[i], now); err != nil {
			q.w.drop(s, err)
		} else {
			q.generate(s, now)
			if len(s.pending()) > 0 {
				q.calls[writes], q.of[writes] = rawio.Transfer{FD: q.calls[i].FD, B: s.pending()}, s
				writes++
			}
		}
	}
	q.batch.Write(q.calls[:writes])
	for i, s := range q.of[:writes] {
		if n := q.calls[i].N; n > 0 {
			s.sent(n)
		}
		q.flush(s, now) // the rest, or the error
	}
}

// received passes the result of a read to its stream.
func received(s *stream, read *rawio.Transfer, now int64) error {
	switch {
	case read.Errno == unix.EAGAIN || read.Errno == unix.EINTR:
		return nil
	case read.Errno != 0:
		return read.Errno
	case read.N == 0:
		return errLost
	}
	return s.received(read.N, now)
}

// generate generates the requests of s. A stream keeps a send buffer only while it has bytes to send.
func (q *poller) generate(s *stream, now int64) {
	if last := len(q.spare) - 1; s.out == nil && last >= 0 {
		s.out, q.spare = q.spare[last], q.spare[:last]
	}
	s.generate(now)
	if s.out != nil && len(s.out) == 0 {
		q.spare = append(q.spare, s.out)
		s.out = nil
	}
}

// flush generates requests and writes as much as the socket accepts.
func (q *poller) flush(s *stream, now int64) {
	if s.link == nil {
		return
	}
	fd := int(s.link.(fdLink))
	for {
		q.generate(s, now)
		b := s.pending()
		if len(b) == 0 {
			q.wantOut(s, fd, false)
			return
		}
		n, err := unix.Write(fd, b)
		switch err {
		case nil:
			s.sent(n)
		case unix.EINTR:
		case unix.EAGAIN:
			q.wantOut(s, fd, true)
			return
		default:
			q.w.drop(s, err)
			return
		}
	}
}

// wantOut enables or disables events for a writable socket.
func (q *poller) wantOut(s *stream, fd int, want bool) {
	if s.wantsOut == want {
		return
	}
	s.wantsOut = want
	events := uint32(unix.EPOLLIN)
	if want {
		events |= unix.EPOLLOUT
	}
	if err := q.control(unix.EPOLL_CTL_MOD, fd, events, s.slot); err != nil {
		q.w.drop(s, err)
	}
}
