package describe

import (
	"maps"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/controller/telemetry"
	"github.com/attunekv/attune/internal/report/status"
)

const (
	// checkEvery is the interval at which the states of this controller and of peers are checked.
	checkEvery      = time.Second
	checksPerSample = int(telemetry.SampleEvery / checkEvery)
	// quietPeriod is how long no command must have failed before the next failure is logged.
	quietPeriod = time.Minute
)

// history holds the states and statistics that this controller has observed.
type history struct {
	ring telemetry.Samples

	mu             sync.Mutex // guards the next group
	health         observed   // the state is why this controller does not serve its level, or ""
	known          map[string]observed
	recentlyFailed uint64                         // the commands that failed in the time of the newest sample
	latencies      map[string]telemetry.Latencies // of each backend server in that time

	// The rest is used only by the goroutine that takes samples.
	before counted
	failed time.Time            // when commands were last seen to have failed
	full   map[string]time.Time // when each keyspace was last seen full, within quietPeriod
}

// addTo adds to a summary what only its past can tell.
func (h *history) addTo(s *status.Summary) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s.HealthSince, s.RecentlyFailed = h.health.millis(), h.recentlyFailed
	for i := range s.Members {
		m := &s.Members[i]
		o := h.known[m.Name]
		if seen := status.MemberState(o.state); seen == m.State || (seen == status.Left && m.State == status.Failed) {
			m.Since = o.millis()
		}
	}
	for i := range s.Stores {
		store := &s.Stores[i]
		store.P50, store.P99 = quantile(h.latencies[store.Server], .5), quantile(h.latencies[store.Server], .99)
	}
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
	telemetry.Counts
	evicted, memory, backend int64
	calls                    map[string]telemetry.Latencies // by backend server
}

// latenciesSince returns the difference between l and the earlier histogram before, and its total count. A
// bucket that is lower than in before was reset, because the backend server was replaced.
func latenciesSince(l, before telemetry.Latencies) (diff telemetry.Latencies, n uint64) {
	for b := range l {
		diff[b] = l[b]
		if l[b] >= before[b] {
			diff[b] -= before[b]
		}
		n += diff[b]
	}
	return diff, n
}

func total(buckets []uint64) (n uint64) {
	for _, count := range buckets {
		n += count
	}
	return n
}

// quantile returns the q-quantile in milliseconds, interpolated within its bucket. It returns status.None if the histogram
// is empty.
func quantile(l telemetry.Latencies, q float64) status.Figure {
	n := total(l[:])
	if n == 0 {
		return status.None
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
			return status.Figure((from + (to-from)*(rank-below)/float64(count)) / 1000)
		}
		below += float64(count)
	}
	return status.None
}

// figuresOf returns a sample with the rates and latencies between two readings of the counters.
func figuresOf(before, now *counted) (f telemetry.Sample) {
	seconds := max(now.at.Sub(before.at).Seconds(), 1e-3)
	hits, misses := float64(now.Hits-before.Hits), float64(now.Misses-before.Misses)
	reads, nr := latenciesSince(now.Reads, before.Reads)
	writes, nw := latenciesSince(now.Writes, before.Writes)
	f[telemetry.Reads], f[telemetry.Writes] = status.Figure(float64(nr)/seconds), status.Figure(float64(nw)/seconds)
	f[telemetry.Failed] = status.Figure(float64(now.Failed-before.Failed) / seconds)
	f[telemetry.Hits] = status.None
	if hits+misses > 0 {
		f[telemetry.Hits] = status.Figure(hits / (hits + misses))
	}
	f[telemetry.KeysRead] = status.Figure((hits + misses) / seconds)
	f[telemetry.Misses] = status.Figure(misses / seconds)
	f[telemetry.Evicted] = status.Figure(float64(now.evicted-before.evicted) / seconds)
	f[telemetry.Backend] = status.Figure(now.backend)
	f[telemetry.Memory], f[telemetry.Connections] = status.Figure(now.memory), status.Figure(now.Connections)
	f[telemetry.ReadP50], f[telemetry.ReadP99], f[telemetry.ReadP999] = quantile(reads, .5), quantile(reads, .99), quantile(reads, .999)
	f[telemetry.WriteP50], f[telemetry.WriteP99], f[telemetry.WriteP999] = quantile(writes, .5), quantile(writes, .99), quantile(writes, .999)
	return f
}

// Observe checks states and takes samples until the controller ends.
func (d *Describer) Observe() {
	ticks := time.NewTicker(checkEvery)
	defer ticks.Stop()
	d.history.before, d.history.full = counted{at: time.Now()}, make(map[string]time.Time)
	var warned map[string]time.Time
	for checks := 1; ; checks++ {
		select {
		case <-ticks.C:
		case <-d.Env.Ctx.Done():
			return
		}
		d.checkStates()
		if d.serving() {
			warned = d.logWarnings(warned)
			d.followSurplus()
		}
		if checks%checksPerSample == 0 && d.Shards.Local().All() != nil {
			d.history.takeSample(time.Now(), d.Counts(), d.summary(), d.Env.Log)
		}
	}
}

// checkStates logs the state changes of this controller and of its peers since the last check. No other code logs these
// changes.
func (d *Describer) checkStates() {
	s := &d.history
	if d.serving() {
		health := textOf(d.Ready())
		s.mu.Lock()
		was := s.health.update(health)
		s.mu.Unlock()
		switch {
		case health == "" && was != "":
			d.Env.Log.Info("ready again")
		case health != "" && was == "":
			d.Env.Log.Warn("not ready: clients should go to another controller", zap.String("error", health))
		}
	}
	c := d.Env.Cluster.Load()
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
		was := status.MemberState(now.update(string(state)))
		known[m.Name] = now
		switch {
		case state == was:
		case state == status.Failed:
			d.Env.Log.Warn("a controller stopped responding", zap.String("name", m.Name))
		case state == status.Left:
			d.Env.Log.Info("a controller has left", zap.String("name", m.Name))
		case state == status.Ready:
			d.Env.Log.Info("a controller is ready", zap.String("name", m.Name))
		default:
			d.Env.Log.Info("a controller is not ready", zap.String("name", m.Name))
		}
	}
	s.mu.Lock()
	s.known = known
	s.mu.Unlock()
}

// takeSample takes a sample of the time since the last one.
func (h *history) takeSample(at time.Time, counts telemetry.Counts, s *status.Summary, log *zap.Logger) {
	now := counted{at: at, Counts: counts, evicted: s.Evicted, memory: s.MemoryUsed, backend: s.BackendUsed, calls: make(map[string]telemetry.Latencies)}
	f := figuresOf(&h.before, &now)
	f[telemetry.Behind], f[telemetry.Ahead], f[telemetry.Differing] = s.Lag.Behind, s.Lag.Ahead, s.Lag.Differing
	h.ring.Add(at, f)
	failed := now.Failed - h.before.Failed
	if failed > 0 {
		if at.Sub(h.failed) > quietPeriod {
			log.Warn("commands fail with SERVER_ERROR", zap.Uint64("count", failed))
		}
		h.failed = at
	}
	h.logFullKeyspaces(at, s.FullKeyspaces, log)
	latencies := make(map[string]telemetry.Latencies)
	for _, store := range s.Stores {
		now.calls[store.Server] = telemetry.Latencies(store.Calls)
		latencies[store.Server], _ = latenciesSince(now.calls[store.Server], h.before.calls[store.Server])
	}
	h.before = now
	h.mu.Lock()
	defer h.mu.Unlock()
	h.recentlyFailed, h.latencies = failed, latencies
}

// logFullKeyspaces logs the keyspaces that have become full.
func (h *history) logFullKeyspaces(now time.Time, names []string, log *zap.Logger) {
	maps.DeleteFunc(h.full, func(_ string, seen time.Time) bool { return now.Sub(seen) > quietPeriod })
	for _, name := range names {
		if h.full[name].IsZero() {
			log.Warn("a keyspace without eviction is full, and rejects writes: delete items, or give it more memory", zap.String("keyspace", name))
		}
		h.full[name] = now
	}
}
