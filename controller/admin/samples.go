package admin

import (
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/admin/web"
	"github.com/attunekv/attune/kvadapter"
)

const (
	// checkEvery is the interval at which the states of this controller and of peers are checked.
	checkEvery      = time.Second
	checksPerSample = int(web.SampleEvery / checkEvery)
	// quietPeriod is how long no command must have failed before the next failure is logged.
	quietPeriod = time.Minute
)

// samples holds the states and statistics that this controller has observed, for the web page.
type samples struct {
	ring           web.Samples
	recentlyFailed atomic.Uint64 // the commands that failed in the time of the newest sample

	mu     sync.Mutex  // guards what follows
	stores []web.Store // the backend servers in the newest sample
	health observed    // the state is why this controller does not serve its level, or ""
	known  map[string]observed

	// The rest is used only by the goroutine that takes samples.
	before counted
	failed time.Time                    // when commands were last seen to have failed
	full   map[string]time.Time         // when each keyspace was last seen full, within quietPeriod
	seen   map[string]kvadapter.Latency // the latencies at the last sample, by backend server
}

// observed is a state, and when it was first seen.
type observed struct {
	state string
	since time.Time
}

// update sets the state, and returns the previous state.
func (o *observed) update(state string) (was string) {
	was = o.state
	if state != was || o.since.IsZero() {
		*o = observed{state, time.Now()}
	}
	return was
}

// millis returns when the state was first seen, in unix milliseconds, or 0 if that is not known.
func (o *observed) millis() int64 {
	if o.since.IsZero() {
		return 0
	}
	return o.since.UnixMilli()
}

// counted holds the values of the cumulative counters at one moment.
type counted struct {
	at time.Time
	Counts
	evicted, memory, backend int64
}

func (a *Server) count(now time.Time) counted {
	c := counted{at: now, Counts: a.c.Counts()}
	r := ReplicaStats(a.c.Shards())
	c.evicted, c.memory, c.backend = r.Evicted, r.UsedBytes, r.BackendBytes
	return c
}

// latenciesSince returns the difference between l and the earlier histogram before, and its total count. A
// bucket that is lower than in before was reset, because the backend server was replaced.
func latenciesSince(l, before Latencies) (diff Latencies, n uint64) {
	for b := range l {
		diff[b] = l[b]
		if l[b] >= before[b] {
			diff[b] -= before[b]
		}
		n += diff[b]
	}
	return diff, n
}

// quantile returns the q-quantile in milliseconds, interpolated within its bucket. It returns web.None if the histogram
// is empty.
func quantile(l Latencies, q float64) web.Figure {
	var n uint64
	for _, count := range l {
		n += count
	}
	if n == 0 {
		return web.None
	}
	rank := q * float64(n)
	below := 0.0
	for b, count := range l {
		if count > 0 && below+float64(count) >= rank {
			from, to := 0.0, 1.0
			if b > 0 {
				from, to = float64(uint64(1)<<(b-1)), float64(uint64(1)<<b)
			}
			if b == len(l)-1 { // the last bucket has no upper bound
				to = from
			}
			return web.Figure((from + (to-from)*(rank-below)/float64(count)) / 1000)
		}
		below += float64(count)
	}
	return web.None
}

// figuresOf returns a sample with the rates and latencies between two readings of the counters.
func figuresOf(before, now *counted) (f web.Sample) {
	seconds := max(now.at.Sub(before.at).Seconds(), 1e-3)
	hits, misses := float64(now.Hits-before.Hits), float64(now.Misses-before.Misses)
	reads, nr := latenciesSince(now.Reads, before.Reads)
	writes, nw := latenciesSince(now.Writes, before.Writes)
	f[web.Reads], f[web.Writes] = web.Figure(float64(nr)/seconds), web.Figure(float64(nw)/seconds)
	f[web.Failed] = web.Figure(float64(now.Failed-before.Failed) / seconds)
	f[web.Hits] = web.None
	if hits+misses > 0 {
		f[web.Hits] = web.Figure(hits / (hits + misses))
	}
	f[web.KeysRead] = web.Figure((hits + misses) / seconds)
	f[web.Misses] = web.Figure(misses / seconds)
	f[web.Evicted] = web.Figure(float64(now.evicted-before.evicted) / seconds)
	f[web.Backend] = web.Figure(now.backend)
	f[web.Memory], f[web.Connections] = web.Figure(now.memory), web.Figure(now.Connections)
	f[web.ReadP50], f[web.ReadP99], f[web.ReadP999] = quantile(reads, .5), quantile(reads, .99), quantile(reads, .999)
	f[web.WriteP50], f[web.WriteP99], f[web.WriteP999] = quantile(writes, .5), quantile(writes, .99), quantile(writes, .999)
	f[web.Behind], f[web.Ahead], f[web.Differing] = web.None, web.None, web.None
	return f
}

// observe checks states and takes samples until the controller ends.
func (a *Server) observe() {
	ticks := time.NewTicker(checkEvery)
	defer ticks.Stop()
	a.samples.before = a.count(time.Now())
	for checks := 1; ; checks++ {
		select {
		case <-ticks.C:
		case <-a.ctx.Done():
			return
		}
		a.checkStates()
		if checks%checksPerSample == 0 && a.c.Shards() != nil {
			a.takeSample(time.Now())
		}
	}
}

// checkStates logs the state changes of this controller and of its peers since the last check. No other code logs these
// changes.
func (a *Server) checkStates() {
	s := &a.samples
	if a.c.Serving() {
		health := ""
		if err := a.c.Ready(); err != nil {
			health = err.Error()
		}
		s.mu.Lock()
		was := s.health.update(health)
		s.mu.Unlock()
		switch {
		case health == "" && was != "":
			a.o.Log.Info("ready again")
		case health != "" && was == "":
			a.o.Log.Warn("not ready: clients should go to another controller", zap.String("error", health))
		}
	}
	c := a.c.Cluster()
	if c == nil {
		return
	}
	known := make(map[string]observed)
	for _, m := range c.Members() {
		if m.Self {
			continue
		}
		now := s.known[m.Name] // written by this goroutine alone
		state := stateOf(m)
		was := now.update(state)
		known[m.Name] = now
		switch {
		case state == was:
		case state == stateFailed:
			a.o.Log.Warn("a controller stopped responding", zap.String("name", m.Name))
		case state == stateLeft:
			a.o.Log.Info("a controller has left", zap.String("name", m.Name))
		case state == stateReady:
			a.o.Log.Info("a controller is ready", zap.String("name", m.Name))
		default:
			a.o.Log.Info("a controller is not ready", zap.String("name", m.Name))
		}
	}
	s.mu.Lock()
	s.known = known
	s.mu.Unlock()
}

// takeSample takes a sample of the time since the last one.
func (a *Server) takeSample(now time.Time) {
	s := &a.samples
	counted := a.count(now)
	f := figuresOf(&s.before, &counted)
	if f[web.Failed] > 0 {
		if now.Sub(s.failed) > quietPeriod {
			a.o.Log.Warn("commands fail with SERVER_ERROR", zap.Uint64("count", counted.Failed-s.before.Failed))
		}
		s.failed = now
	}
	s.recentlyFailed.Store(counted.Failed - s.before.Failed)
	a.logFullKeyspaces(now)
	s.before = counted
	setLag(&f, a.c.Shards())
	s.ring.Add(now, f)
	stores := a.sampleStores()
	s.mu.Lock()
	s.stores = stores
	s.mu.Unlock()
}

// logFullKeyspaces logs the keyspaces that have become full.
func (a *Server) logFullKeyspaces(now time.Time) {
	if a.o.FullKeyspaces == nil {
		return
	}
	full := a.samples.full
	maps.DeleteFunc(full, func(_ string, seen time.Time) bool { return now.Sub(seen) > quietPeriod })
	for _, name := range a.o.FullKeyspaces() {
		if full[name].IsZero() {
			a.o.Log.Warn("a keyspace without eviction is full, and rejects writes: delete items, or give it more memory", zap.String("keyspace", name))
		}
		full[name] = now
	}
}

// setLag sets the figures of replication: the largest lag in any shard that has keys of clients, and the number of
// members that differ in any of them. A figure that no shard has stays [web.None].
func setLag(f *web.Sample, shards []Shard) {
	raise := func(figure int, to int64) { f[figure] = max(f[figure], web.Figure(to), 0) }
	differing := make(map[string]bool)
	for _, sh := range shards {
		if sh.Common != nil {
			continue // the metadata group
		}
		switch engine := sh.Engine.(type) {
		case interface{ Status() consistency.Status }:
			st := engine.Status()
			raise(web.Behind, int64(st.Commit)-int64(st.Applied))
			if st.Role != "leader" {
				continue // only the leader knows the positions of the others
			}
			raise(web.Ahead, 0)
			for _, m := range st.Members {
				raise(web.Ahead, int64(st.Last)-int64(m.Match))
			}
		case interface {
			Status() consistency.GossipStatus
		}:
			raise(web.Behind, 0)
			raise(web.Ahead, 0)
			for _, p := range engine.Status().Peers {
				if p.Heard < 0 {
					continue // no digest yet
				}
				raise(web.Behind, int64(p.Behind))
				raise(web.Ahead, int64(p.Lag))
				if p.Alive && !p.Equal {
					differing[p.Name] = true
				}
			}
			raise(web.Differing, int64(len(differing)))
		}
	}
}

// sampleStores lists the servers of backends, with their latencies since the last sample.
func (a *Server) sampleStores() (all []web.Store) {
	seen := make(map[string]kvadapter.Latency)
	for _, server := range backendServers(a.c.Shards()) {
		since, _ := latenciesSince(server.Latency.Buckets, a.samples.seen[server.Addr].Buckets)
		seen[server.Addr] = server.Latency
		all = append(all, web.Store{Server: server.Addr, P50: quantile(since, .5), P99: quantile(since, .99)})
	}
	a.samples.seen = seen
	return all
}
