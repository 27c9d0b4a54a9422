package server

import (
	"errors"
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"github.com/attunekv/attune/internal/resource/timeslice"
	"github.com/attunekv/attune/internal/transport/rawio"
	"github.com/attunekv/attune/kvadapter"
)

// startWithEpoll starts a loop that serves sockets itself. alone means that no command waits for a peer or a backend.
func (l *loop) startWithEpoll(alone bool) (err error) {
	l.yieldfd = -1
	l.epfd, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err == nil {
		l.yieldfd, err = unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	}
	if err == nil {
		err = l.ctl(unix.EPOLL_CTL_ADD, l.yieldfd, unix.EPOLLIN|unix.EPOLLET) // edge-triggered: never read
	}
	if err == nil {
		err = l.registerWithRuntime()
	}
	if err != nil {
		unix.Close(l.yieldfd)
		unix.Close(l.epfd)
		return os.NewSyscallError("epoll", err)
	}
	l.events, l.turn = make([]unix.EpollEvent, 0, maxTurn), l.srv.newTurn()
	l.reader = kvadapter.NewLoopReader(l.epfd)
	go l.run(alone && runtime.GOMAXPROCS(0) == 1)
	return nil
}

// registerWithRuntime registers epfd with the Go runtime's poller, as one more descriptor that becomes readable. So an
// idle loop is a waiting goroutine, and its thread runs other goroutines. In epoll_wait the loop would block a thread,
// and other goroutines would wait until the scheduler notices. With the goroutines of a cluster, that delay costs more
// than the system calls that epoll_wait saves.
func (l *loop) registerWithRuntime() (err error) {
	if err := unix.SetNonblock(l.epfd, true); err != nil { // else os treats it as a regular file
		return err
	}
	l.poll = os.NewFile(uintptr(l.epfd), "epoll")
	l.ready, err = l.poll.SyscallConn()
	if err == nil {
		err = l.poll.SetReadDeadline(time.Time{}) // fails if the runtime's poller could not add the descriptor
	}
	if err != nil {
		l.poll.Close()
		l.epfd = -1
	}
	return err
}

// run takes turns until the loop has ended. runsAlone means that the process has one thread, and no command waits for a peer or a backend.
func (l *loop) run(runsAlone bool) {
	defer close(l.done)
	defer l.release()
	pollOrWait, signalOrPoll := l.pollOrWait, l.signalOrPoll // allocated once
	lastEnd, mustYield := time.Now(), false
	for {
		l.events, l.polls = l.events[:0], 0
		wasInterrupted := false
		switch {
		case mustYield:
			l.await(signalOrPoll)
		case l.fallAsleep():
			l.await(pollOrWait)
			wasInterrupted = l.wakeUp()
		default:
			l.pollEvents(0)
		}
		if !l.awaitTurn() {
			return
		}
		if l.polls > 1 {
			l.unpolled, lastEnd = 0, l.now
		} else if wasInterrupted { // its sleep does not count
			lastEnd = l.now
		}
		l.serve(l.readServers(l.events))
		end := l.finishTurn()
		l.unpolled += end.Sub(lastEnd)
		lastEnd, mustYield = end, l.unpolled > timeslice.Length
		l.mayBlock = runsAlone && l.now.Sub(l.attached) >= 100*time.Millisecond
		<-l.token
	}
}

// await calls step, and again whenever epfd has become ready, until step returns true or the wait is interrupted.
func (l *loop) await(step func(uintptr) bool) {
	if err := l.ready.Read(step); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		panic("waiting in epoll: " + err.Error()) // only a bug here can cause it
	}
}

// pollOrWait is the step of a wait for events.
func (l *loop) pollOrWait(uintptr) bool {
	if l.polls == 0 && l.isEmpty.Load() {
		l.polls++
		return false
	}
	l.pollEvents(l.pollTimeout())
	return len(l.events) > 0
}

// signalOrPoll is the step with which a busy loop yields. The runtime polls the network when a thread has nothing to run, which does not
// happen while loops are busy: frames from peers would wait for 10 ms. So the loop arranges its own wakeup, and sleeps.
func (l *loop) signalOrPoll(uintptr) bool {
	if l.polls > 0 {
		l.pollEvents(0)
		return true
	}
	l.polls++
	rawio.Write(l.yieldfd, []byte{1, 7: 0})
	return false
}

// pollEvents sets events. timeout is in milliseconds.
func (l *loop) pollEvents(timeout int) {
	n, errno := rawio.Wait(l.epfd, l.events[:maxTurn], timeout)
	if errno != 0 && errno != unix.EINTR {
		panic("epoll_wait: " + errno.Error()) // only a bug here can cause it
	}
	l.events = l.events[:max(n, 0)]
	l.polls++
}

// wakeUp follows a wait that fallAsleep has allowed. It reports whether that was interrupted.
func (l *loop) wakeUp() (wasInterrupted bool) {
	l.mu.Lock()
	wasInterrupted, l.asleep = !l.asleep, false
	l.mu.Unlock()
	if wasInterrupted {
		_ = l.poll.SetReadDeadline(time.Time{})
	}
	return wasInterrupted
}

// pollTimeout returns how many milliseconds the loop blocks in epoll_wait before it falls back to the runtime's poller,
// which costs three more system calls. Nothing else runs meanwhile, so the loop blocks only without peers, an external
// backend, trunks or new connections. It also blocks only with one thread: a second thread would wait in the runtime's poller
// and be woken as well.
func (l *loop) pollTimeout() int {
	if l.polls > 0 || !l.mayBlock || l.srv.counts.trunks.Load() > 0 {
		return 0
	}
	return 1
}

// readServers handles the events of the connections to cache servers, and returns those of clients.
func (l *loop) readServers(events []unix.EpollEvent) []unix.EpollEvent {
	clients := events[:0]
	for _, ev := range events {
		switch fd := int(ev.Fd); {
		case l.reader.Owns(fd):
			l.reader.Receive(fd)
		case fd < len(l.byFD) && l.byFD[fd] != nil: // else it is yieldfd, or the turn of a lane has closed it
			clients = append(clients, ev)
		}
	}
	l.reader.Expire(l.now)
	return clients
}

// release closes the descriptors of a loop that has ended.
func (l *loop) release() {
	l.reader.Close()
	l.turn.close()
	l.poll.Close()
	unix.Close(l.yieldfd)
}
