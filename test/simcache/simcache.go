// Package simcache is a memcached server on a [simnet.Net], for simulations.
//
// A [Server] speaks the part of the text and meta protocols that package kvadapter uses, so the real adapter runs
// against it. It counts an item by its chunk, as memcached does by default, and evicts the least recently used items.
// Unless [Options.Pages] is set, it has one LRU list and no pages, so a few MiB are enough for items of all sizes.
package simcache

import (
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune/test/simnet"
)

// Options are the settings of a Server.
type Options struct {
	// Memory is -m, in bytes; 0 is 64 MiB.
	Memory int64
	// MaxItem is -I, in bytes; 0 is 1 MiB.
	MaxItem int
	// Release is the release of memcached whose meta commands and listings the server imitates; "" is the latest.
	Release string
	// NoCAS is -C: all items have the cas 0.
	NoCAS bool
	// Rejects, unless it is empty, is a command that the server does not know.
	Rejects string
	// Proxy makes the server close the connection at stats, mg, lru_crawler and flush_all, as twemproxy does.
	Proxy bool
	// BuiltInProxy puts the server behind memcached's own proxy, which answers stats and lru_crawler for an empty cache
	// of 1 MiB.
	BuiltInProxy bool
	// Pages divides the memory into pages of 1 MiB. Each belongs to one slab class, and an item displaces only items of
	// its class. A page moves only at `slabs reassign`. Items must fit into one chunk. The next three options need Pages.
	Pages bool
	// NoModern is -o no_modern, as far as pages go: they never move.
	NoModern bool
	// MemoryFile is -e, as far as pages go: each class gets one at the start.
	MemoryFile bool
	// Extstore is the size in bytes of a disk for which all items are too small.
	Extstore int64
	// Lost, unless it is nil, is called for each item that the server evicts, or loses in a flush or a kill. It must not
	// call the server.
	Lost func(s *Server, key string, value []byte)
	// Stored, unless it is nil, is called for each item that a client stores. It must not call the server.
	Stored func(s *Server, key string, value []byte)
}

// Stats describes a Server. Its counters continue over restarts, unlike those that clients see.
type Stats struct {
	Items int   // that are stored now and have not expired
	Bytes int64 // of the chunks of these items

	Evictions  int64 // of items that had not expired
	Gets       int64 // keys whose value was requested
	ValueBytes int64 // sent in responses
	Probes     int64 // mg commands
	Sets       int64
	Deletes    int64
	Listings   int64
}

// Server is the place of a memcached process. Its methods may be called concurrently.
type Server struct {
	net     *simnet.Net
	addr    netip.AddrPort
	options Options

	mu       sync.Mutex // guards the rest, and the cache of every process
	process  *process   // nil while none runs
	lag      time.Duration
	dead     string        // see FailKeys
	readOnly bool          // see RejectValues
	resumed  chan struct{} // closed and replaced by Resume
	total    Stats         // without Items and Bytes
}

// process is one run of a Server.
type process struct {
	*cache
	host     *simnet.Host
	listener net.Listener
	killed   chan struct{} // closed by Kill
	serving  sync.WaitGroup

	started     time.Time
	before      Stats // the counters of the Server at the start
	connections int64
	flushes     int64
	clients     []string // the addresses of the open connections
}

// Start starts a server at port 11211 of an address that no other host has. The caller must kill it in the end.
func Start(n *simnet.Net, ip netip.Addr, o Options) *Server {
	if o.Memory == 0 {
		o.Memory = 64 << 20
	}
	if o.MaxItem == 0 {
		o.MaxItem = 1 << 20
	}
	s := &Server{net: n, addr: netip.AddrPortFrom(ip, 11211), options: o, resumed: make(chan struct{})}
	s.Restart()
	return s
}

// started counts the calls of StartFor, which gives each server an address.
var started atomic.Uint32

// StartFor starts a server with the default options in a [simnet.Test], and kills it at the end.
func StartFor(t testing.TB) *Server {
	s := Start(simnet.Of(t), netip.AddrFrom4([4]byte{127, 9, 2, byte(started.Add(1))}), Options{})
	t.Cleanup(s.Kill)
	return s
}

// String returns the address, as in a URL of a backend.
func (s *Server) String() string { return s.addr.String() }

// Restart starts an empty process, after it has killed one that runs. It must not overlap with another Restart.
func (s *Server) Restart() {
	s.Kill()
	host := s.net.Client(s.addr.Addr()) // a server is near its controller, however bad the network between those is
	listener, err := host.Listen(s.String())
	if err != nil {
		panic(err) // all ports of a new host are free
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	p := &process{cache: newCache(&s.options, s.reportLost), host: host, listener: listener, killed: make(chan struct{}), started: time.Now(), before: s.total}
	s.process = p
	p.serving.Go(func() {
		for {
			c, err := listener.Accept()
			if err != nil {
				return
			}
			p.serving.Go(func() { s.serve(p, c) })
		}
	})
}

// Kill ends the process, if one runs. Its connections are closed, and new ones are refused.
func (s *Server) Kill() {
	s.ifRunning((*process).reportAllLost)
	s.mu.Lock()
	p := s.process
	s.process = nil
	s.mu.Unlock()
	if p == nil {
		return
	}
	p.host.Kill()
	p.listener.Close()
	close(p.killed)
	p.serving.Wait()
}

// SetLag delays each later request, or batch of requests. One that its client has given up is executed all the same.
func (s *Server) SetLag(lag time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lag = lag
}

// FailKeys fails each command with a key that contains a text, as twemproxy does if their server is down. "" ends that.
func (s *Server) FailKeys(text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dead = text
}

// RejectValues makes each command fail that would store a value, as a Valkey does that cannot save its data.
func (s *Server) RejectValues(reject bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.readOnly = reject
}

// Resume ends the lag, also for the requests that wait, as a stalled process does when it continues. After SetLag(0),
// later requests would overtake them by seconds.
func (s *Server) Resume() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lag = 0
	close(s.resumed)
	s.resumed = make(chan struct{})
}

// Flush is the flush_all of another program.
func (s *Server) Flush() {
	s.ifRunning((*process).flushLocked)
}

func (p *process) flushLocked() {
	p.reportAllLost()
	for key := range p.items {
		p.remove(key)
	}
	p.flushes++
}

// Fill stores n values of another program, under keys with a prefix.
func (s *Server) Fill(prefix string, n, size int) {
	value := make([]byte, size)
	s.ifRunning(func(p *process) {
		for i := range n {
			s.total.Sets++
			s.total.Evictions += p.store(&item{key: fmt.Sprint(prefix, i), value: value})
		}
	})
}

// Lose removes items without a trace in the statistics. The keys are those that Keys returns.
func (s *Server) Lose(keys ...string) {
	s.ifRunning(func(p *process) {
		for _, key := range keys {
			p.remove(key)
		}
	})
}

// Keys returns the keys of all items, the least recently used one first.
func (s *Server) Keys() (keys []string) {
	s.ifRunning(func(p *process) {
		for it := range p.all {
			keys = append(keys, it.key)
		}
	})
	return keys
}

// Value returns the value of a key, or nil. That does not count as use.
func (s *Server) Value(key string) (value []byte) {
	s.ifRunning(func(p *process) {
		if it := p.items[key]; it != nil && !it.expired() {
			value = it.value
		}
	})
	return value
}

// Running reports whether a process runs.
func (s *Server) Running() (running bool) {
	s.ifRunning(func(*process) { running = true })
	return running
}

// Evictions returns [Stats.Evictions], without a pass over the items.
func (s *Server) Evictions() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.total.Evictions
}

func (s *Server) reportLost(it *item) {
	if s.options.Lost != nil {
		s.options.Lost(s, it.key, it.value)
	}
}

// Stats returns the figures of this moment.
func (s *Server) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	stats := s.total
	if s.process != nil {
		for it := range s.process.all {
			stats.Items++
			stats.Bytes += it.cost()
		}
	}
	return stats
}

func (s *Server) ifRunning(locked func(*process)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.process != nil {
		locked(s.process)
	}
}
