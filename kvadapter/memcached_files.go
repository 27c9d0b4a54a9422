package kvadapter

import (
	"math"
	"strings"
	"sync"
)

// This file keeps the connections to memcached servers within their part of the open files.

const (
	// fixedConns are the connections of a server for small writes, for statistics, and for a listing.
	fixedConns = 3
	// LeastServerFiles is the number of open files that a cache server may take, however few there are.
	LeastServerFiles = fixedConns + 1
	// callsFirst is the number of connections that calls get before an event loop gets any. A loop can leave its gets to
	// calls, but a call has no other path.
	callsFirst = 4
)

// ServerFiles makes the memcached servers of all backends that are opened with this one Option share n open files.
// Each server gets at least [LeastServerFiles].
func ServerFiles(n int) Option {
	files := &serverFiles{total: n, servers: make(map[*memcachedServer]bool)}
	return func(o *options) { o.files = files }
}

// ListedServers returns how many memcached servers, and how many Valkey servers, a URL lists.
func ListedServers(spec string) (memcached, valkey int) {
	scheme, rest, found := strings.Cut(strings.TrimSpace(spec), "://")
	u, err := parseServers(rest)
	if !found || err != nil || scheme == "pebble" {
		return 0, 0
	}
	addrs := make(map[string]bool)
	for addr := range strings.SplitSeq(u.Host+u.Path, ",") {
		addrs[addr] = true
	}
	if strings.HasPrefix(scheme, "memcached") {
		return len(addrs), 0
	}
	return 0, len(addrs)
}

// serverFiles divides open files equally among the servers in use. From a common pool, a server that hangs would take
// the files of the others. A nil serverFiles sets no limit.
type serverFiles struct {
	total int

	mu      sync.Mutex
	servers map[*memcachedServer]bool // guarded by mu
}

// add gives a share to those servers that have none, unless they are closed already.
func (f *serverFiles) add(servers []*memcachedServer) {
	if f == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range servers {
		if !s.retired.Load() {
			f.servers[s] = true
		}
	}
	f.divideLocked()
}

// remove gives the share of a closed server to the others.
func (f *serverFiles) remove(s *memcachedServer) {
	if f == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.servers, s)
	f.divideLocked()
}

func (f *serverFiles) divideLocked() {
	for s := range f.servers {
		s.setShare(f.total / len(f.servers))
	}
}

// unlimitedFiles is the share of a server without serverFiles.
const unlimitedFiles = math.MaxInt32

// setShare divides the open files of a server between calls and event loops, and closes the connections beyond that.
func (s *memcachedServer) setShare(files int) {
	free := max(files, LeastServerFiles) - fixedConns
	calls := min(max(free/3, callsFirst), free, s.options.maxIdle)
	if old := s.busy.Load(); old == nil || cap(*old) != calls {
		tokens := make(chan struct{}, calls)
		s.busy.Store(&tokens)
	}
	s.closeSurplus()
	s.loops.setLimit(free - calls)
}

// hasSurplus reports whether calls have more connections than they may use at once.
func (s *memcachedServer) hasSurplus() bool { return s.slots.open.Load() > int64(cap(*s.busy.Load())) }

// closeSurplus closes the idle connections of calls if there are too many.
func (s *memcachedServer) closeSurplus() {
	if s.hasSurplus() {
		_ = s.client.Close()
		s.large.closeIdle()
	}
}
