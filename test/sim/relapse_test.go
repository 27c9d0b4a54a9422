package sim

import (
	"slices"
	"strings"
	"time"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/simcache"
)

// This file has the faults of a seed that put values out of reach or destroy them, and the client that asks for such values.

// carts are items that are written and read in bursts, just when a fault has begun. The workloads overwrite their few keys
// so often that they seldom read a value which only one controller has.
var carts = keys("cart:", 48)

// beyondHotCache is a size of values, in bytes, that the hot cache of a seed does not take.
const beyondHotCache = 17 << 10

// useCarts sends a command for each cart to a controller, unless that is nil. It does not wait, and leaves the
// outcomes to the judge.
func (s *story) useCarts(m *machine, kind history.Kind) {
	if m == nil || !s.plan.external() {
		return
	}
	for some := range slices.Chunk(carts, 4) {
		value := strings.Repeat("c", oneOf(s.rand, 200, 200, 200, beyondHotCache))
		s.operating.Go(func() { s.doAll(m, kind, some, value) })
	}
}

// serverFault makes a memcached server of a machine late, stalled or empty, or kills it.
func (s *story) serverFault(m *machine) {
	switch server := oneOf(s.rand, m.servers...); s.rand.IntN(5) {
	case 0:
		s.delayServers(s.between(time.Millisecond, 200*time.Millisecond), server)
	case 1:
		s.delayServers(stall, server)
	case 2:
		s.journal.note("flush server %v of %v", server, m)
		server.Flush()
	case 3:
		s.restartServers(server)
	case 4:
		s.journal.note("kill server %v of %v", server, m)
		s.judge.outages.begin(outage{server: server})
		server.Kill()
	}
}

// stall is a lag at which all requests to a server time out.
const stall = 3 * time.Second

func (s *story) delayServers(lag time.Duration, servers ...*simcache.Server) {
	for _, server := range servers {
		s.journal.note("server %v is %v late", server, lag)
		s.judge.outages.begin(outage{server: server})
		server.Resume()
		server.SetLag(lag)
	}
}

func (s *story) restartServers(servers ...*simcache.Server) {
	for _, server := range servers {
		s.journal.note("restart server %v", server)
		s.judge.outages.begin(outage{server: server})
		server.Restart()
	}
}

func (s *story) mendServers() {
	for _, server := range s.allServers {
		server.Resume()
		if !server.Running() {
			s.restartServers(server)
		}
	}
}

// crashOthers kills the controllers of all machines but one along with their servers, as far as the story may.
func (s *story) crashOthers(survivor *machine) {
	oneSuffices := s.gossips() && !s.divided && !s.disturbed
	for _, m := range s.except(survivor) {
		if m.process != nil && (s.mayEnd(m) || oneSuffices) {
			s.kill(m)
			s.restartServers(m.servers...)
		}
	}
}

// monopolize begins a fault that leaves the values of the carts only to one machine. They are overwritten until the log
// for peers is too short, so that those will get the index before the values.
func (s *story) monopolize(m *machine) {
	if m.servers != nil && s.rand.IntN(2) == 0 {
		s.crashOthers(m)
	} else {
		s.split(m)
	}
	if s.gossips() {
		time.Sleep(s.between(0, longFault/2))
		(&flood{keys: carts}).write(s.world, m, beyondTheLog/beyondHotCache, beyondHotCache)
	}
}

// relapse waits until a ready controller has items without their values. Then it cuts off a machine that may have
// these, or stalls its servers, while clients ask for them. It reports whether it has begun a fault.
func (s *story) relapse(source *machine) bool {
	lacking := s.awaitLackingValues(source)
	if lacking == nil {
		return false
	}
	s.journal.note("a fault while %v lacks values", lacking)
	time.Sleep(s.between(0, 2*time.Second)) // other peers may get the index, too
	if source.servers != nil && s.rand.IntN(2) == 0 {
		s.delayServers(stall, source.servers...)
	} else {
		s.split(source)
	}
	for range 1 + s.rand.IntN(4) {
		s.useCarts(lacking, history.Get)
		time.Sleep(s.between(time.Second, 2*time.Second))
	}
	return true
}

// awaitLackingValues returns a ready controller other than source that lacks values, or nil if none does for some seconds.
func (s *story) awaitLackingValues(source *machine) *machine {
	lacks := func(h *holder) bool {
		wanted, _ := h.replica.Missing.List()
		return wanted > 0 && s.ready(h.machine) == nil
	}
	for end := time.Now().Add(5 * time.Second); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		others := s.judge.running(func(h *holder) bool { return h.machine != source })
		if i := slices.IndexFunc(others, lacks); i >= 0 {
			return others[i].machine
		}
	}
	return nil
}
