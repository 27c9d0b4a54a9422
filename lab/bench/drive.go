package bench

import (
	"net"
	"sync"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
)

// A driver does the I/O of a worker's streams.
type driver struct {
	// attach takes over a new connection.
	attach func(net.Conn) (link, error)
	// run drives the worker until it is done.
	run func(*worker)
}

// A link is the driver's state of a connection.
type link interface{ close() }

// netDriver is the portable driver: two blocking goroutines per connection. Compared with epoll
// it costs one more goroutine switch per request.
//
// Reading and writing need separate goroutines: with deep pipelines of large values, the server may stop
// reading until some of its responses are read.
var netDriver = &driver{
	attach: func(c net.Conn) (link, error) { return netLink{c}, nil },
	run:    runNet,
}

type netLink struct{ net.Conn }

func (l netLink) close() { l.Close() }

// A netRun is a worker under the portable driver.
type netRun struct {
	w    *worker
	stop chan struct{} // closed when the worker is done
	mu   sync.Mutex    // guards w and its streams, except the buffers, see below
	all  sync.WaitGroup
}

func runNet(w *worker) {
	r := &netRun{w: w, stop: make(chan struct{})}
	var conns []net.Conn
	for _, s := range w.streams {
		if s.link == nil {
			continue
		}
		c := s.link.(netLink).Conn
		conns = append(conns, c)
		wake := make(chan struct{}, 1) // after a response, more requests may be allowed
		r.all.Go(func() { r.write(s, c, wake) })
		r.all.Go(func() { r.read(s, c, wake) })
	}
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	for done := false; !done; <-ticker.C {
		r.mu.Lock()
		done = w.done(clock())
		w.answered.Store(w.ops() + w.errors)
		r.mu.Unlock()
	}
	close(r.stop)
	for _, c := range conns {
		// Unblocks the reader. An error means that the connection is already closed.
		_ = c.SetReadDeadline(time.Unix(1, 0))
	}
	r.all.Wait()
	for _, c := range conns {
		_ = c.SetReadDeadline(time.Time{})
	}
}

// write sends the requests of the stream. Only this goroutine uses s.out.
func (r *netRun) write(s *stream, c net.Conn, wake <-chan struct{}) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	p := r.w.p
	for {
		r.mu.Lock()
		if s.link == nil {
			r.mu.Unlock()
			return
		}
		now := clock()
		s.generate(now)
		b := s.pending()
		pause := tick
		if d := p.due(s.next) - now; p.interval > 0 && d > 0 {
			pause = min(pause, time.Duration(d))
		}
		r.mu.Unlock()

		if len(b) > 0 {
			n, err := c.Write(b)
			s.sent(n)
			if err != nil {
				r.drop(s, err)
				return
			}
			continue
		}
		timer.Reset(pause)
		select {
		case <-wake:
		case <-timer.C:
		case <-r.stop:
			return
		}
	}
}

// read receives responses. Only this goroutine uses s.in.
func (r *netRun) read(s *stream, c net.Conn, wake chan<- struct{}) {
	for {
		n, err := c.Read(s.readBuffer())
		now := clock()
		r.mu.Lock()
		if n > 0 && s.link != nil {
			if e := s.received(n, now); e != nil {
				r.w.drop(s, e)
			}
		}
		r.mu.Unlock()
		sleep.Wake(wake)
		if err != nil {
			r.drop(s, err)
			return
		}
	}
}

// drop gives up the stream's connection, unless that was done already or err is the deadline
// that unblocks the reader.
func (r *netRun) drop(s *stream, err error) {
	select {
	case <-r.stop:
		return
	default:
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if s.link != nil {
		r.w.drop(s, err)
	}
}
