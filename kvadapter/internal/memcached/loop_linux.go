package memcached

import (
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/transport/rawio"
)

const (
	// redialAfter is how long a loop leaves its gets to gomemcache after it has dialled, if that fails or the connection ends.
	redialAfter = time.Second
	// loopBuffer is the size of the buffer for responses. It exceeds the longest incomplete one.
	loopBuffer = 128 << 10
)

// LoopReader lets an event loop read small records without another goroutine, over one pipelined connection to each
// server. kvadapter.LoopReader says what it covers, and in which order the loop calls its methods.
type LoopReader struct {
	epoll    int
	byServer map[*memcachedServer]*loopLink
	bySocket map[int]*loopLink
	busy     []*loopLink // those that have had pending gets since the last Send
	in, out  []byte
}

// loopLink is a LoopReader's connection to one server.
type loopLink struct {
	pipelinedGets
	socket   *loopSocket        // nil if there is no connection
	dialling <-chan *loopSocket // nil unless the result of a dial is due
	dialled  time.Time
	partial  []byte // the beginning of a response
	isBusy   bool   // it is in LoopReader.busy
}

// NewLoopReader returns a reader that adds its connections to an epoll descriptor.
func NewLoopReader(epoll int) LoopReader {
	return LoopReader{epoll: epoll, byServer: make(map[*memcachedServer]*loopLink), bySocket: make(map[int]*loopLink)}
}

// Get queues the read of a record whose value is not expected to be Large. If it returns false, it has done nothing.
func (r *LoopReader) Get(backend *Store, key attune.Key, to Receiver, number int) bool {
	if backend.dial != nil {
		return false
	}
	lists, name := backend.State(), memcachedKey(key)
	server := lists.Current.pick(name)
	if lists.Moving() || server.access != (memcachedAccess{}) || server.IsDown() {
		return false
	}
	link := r.linkTo(server)
	if !r.connect(link) || !link.add(pendingGet{name: name, backend: backend, lists: lists, to: to, number: number}) {
		return false
	}
	if !link.isBusy {
		link.isBusy = true
		r.busy = append(r.busy, link)
	}
	return true
}

// linkTo returns the link to a server. When it meets a new server, it forgets those that have been closed.
func (r *LoopReader) linkTo(server *memcachedServer) *loopLink {
	if link := r.byServer[server]; link != nil {
		return link
	}
	for known, link := range r.byServer {
		if known.retired.Load() {
			r.remove(link)
		}
	}
	r.byServer[server] = &loopLink{server: server}
	return r.byServer[server]
}

// connect reports whether a link has a connection. If it has none, it dials in the background.
func (r *LoopReader) connect(link *loopLink) bool {
	if link.socket != nil {
		return true
	}
	if link.dialling == nil && link.mayDial() {
		link.dialled = time.Now()
		link.dialling = link.server.dialForLoop()
	}
	select {
	case link.socket = <-link.dialling:
		link.dialling = nil
	default:
	}
	if link.socket != nil && !link.socket.adopt() {
		link.socket = nil
	}
	if link.socket == nil {
		return false
	}
	fd := link.socket.fd
	r.bySocket[fd] = link
	if unix.EpollCtl(r.epoll, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(fd)}) != nil {
		r.disconnect(link)
	}
	return link.socket != nil
}

// mayDial reports whether to try for a connection. A loop without one asks with every get, so the clock is read last.
func (link *loopLink) mayDial() bool {
	return link.server.loops.hasRoom() && time.Since(link.dialled) >= redialAfter && !link.server.slots.scarce()
}

// Send sends the gets that were queued, with one system call for each server.
func (r *LoopReader) Send() {
	r.busy = slices.DeleteFunc(r.busy, func(link *loopLink) bool {
		if link.unsent > 0 {
			r.send(link)
		}
		link.isBusy = len(link.gets) > 0
		return !link.isBusy
	})
}

func (r *LoopReader) send(link *loopLink) {
	now := time.Now()
	link.server.lookUp(now)
	if link.server.names.dialer.Outdated(link.socket.remote) {
		r.disconnect(link)
		return
	}
	r.out = link.appendRequest(r.out[:0], now)
	if n, _ := rawio.Write(link.socket.fd, r.out); n != len(r.out) {
		r.disconnect(link)
	}
}

// Owns reports whether a descriptor is one of the reader's connections.
func (r *LoopReader) Owns(fd int) bool { return r.bySocket[fd] != nil }

// HasConnections reports whether it owns any descriptor.
func (r *LoopReader) HasConnections() bool { return len(r.bySocket) > 0 }

// Receive reads from a descriptor that the reader owns, and delivers the responses that are complete.
func (r *LoopReader) Receive(fd int) { r.receive(r.bySocket[fd]) }

// receive reports whether there was any input.
func (r *LoopReader) receive(link *loopLink) bool {
	if r.in == nil {
		r.in = make([]byte, loopBuffer)
	}
	kept := copy(r.in, link.partial)
	n, errno := rawio.Read(link.socket.fd, r.in[kept:])
	if errno == unix.EAGAIN || errno == unix.EINTR {
		return false
	}
	rest, err := link.parse(r.in[:kept+max(n, 0)])
	if n <= 0 || err != nil {
		r.disconnect(link)
		return false
	}
	link.partial = slices.Clone(rest)
	return true
}

// Deadline returns when the first get times out, or the zero time if none waits.
func (r *LoopReader) Deadline() (first time.Time) {
	for _, link := range r.busy {
		if due := link.deadline(); !due.IsZero() && (first.IsZero() || due.Before(first)) {
			first = due
		}
	}
	return first
}

// Expire fails the gets that have timed out, and closes their connections.
func (r *LoopReader) Expire(now time.Time) {
	// This process may have been paused, or busy, while the response arrived. That many reads hold the longest one.
	const lastReads = 1 + memcachedBatch*(maxSmallItem+maxReplyLine)/(loopBuffer/2)
	for _, link := range r.busy {
		lines := len(link.lines)
		if lines == 0 || now.Before(link.deadline()) {
			continue
		}
		for range lastReads {
			if !r.receive(link) || len(link.lines) < lines {
				break
			}
		}
		if len(link.lines) == lines {
			link.endLine(os.ErrDeadlineExceeded)
			r.disconnect(link)
		}
	}
}

// disconnect closes the connection of a link, and gives its gets back.
func (r *LoopReader) disconnect(link *loopLink) {
	fd := link.socket.fd
	_ = unix.EpollCtl(r.epoll, unix.EPOLL_CTL_DEL, fd, nil) // it fails only if fd was not added
	delete(r.bySocket, fd)
	link.socket.close()
	link.socket, link.partial = nil, nil
	link.retryAll()
}

func (r *LoopReader) remove(link *loopLink) {
	delete(r.byServer, link.server)
	if link.socket != nil {
		r.disconnect(link)
	}
	if link.dialling != nil {
		go func() {
			if socket := <-link.dialling; socket != nil {
				socket.close()
			}
		}()
	}
}

// Close closes all connections, and gives their gets back. The epoll descriptor must still be open.
func (r *LoopReader) Close() {
	for _, link := range r.byServer {
		r.remove(link)
	}
}
