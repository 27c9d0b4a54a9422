package admin

import (
	"encoding/json"
	"strconv"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/kvadapter"
)

const (
	// checkEvery is the interval at which the states of this controller and of peers are checked.
	checkEvery = time.Second
	// A sample is taken every checksPerSample checks, and maxSamples are kept: 15 minutes.
	checksPerSample = 5
	maxSamples      = int(15 * time.Minute / (checksPerSample * checkEvery))
	// quiet is how long no command must have failed before the next failure is logged.
	quiet = time.Minute
)

// figure is a number of a sample, or none if negative. It is encoded with four digits, as a page
// has thousands of them.
type figure float32

const none figure = -1

var (
	_ json.Marshaler   = none
	_ json.Unmarshaler = (*figure)(nil)
)

// MarshalJSON implements json.Marshaler.
func (f figure) MarshalJSON() ([]byte, error) {
	if f < 0 {
		return []byte("null"), nil
	}
	return strconv.AppendFloat(nil, float64(f), 'g', 4, 32), nil
}

// UnmarshalJSON implements json.Unmarshaler.
func (f *figure) UnmarshalJSON(text []byte) error {
	if string(text) == "null" {
		*f = none
		return nil
	}
	v, err := strconv.ParseFloat(string(text), 32)
	*f = figure(v)
	return err
}

// The figures of a sample: of the time since the previous one, or of the moment.
const (
	figureReads       = iota // commands that read, per second
	figureWrites             // all others
	figureFailed             // SERVER_ERRORs per second
	figureHits               // of all keys read, 0 to 1
	figureReadP50            // latency in milliseconds
	figureReadP99            //
	figureReadP999           //
	figureWriteP50           //
	figureWriteP99           //
	figureWriteP999          //
	figureBehind             // log entries or changes that are missing here
	figureAhead              // the most of them that a member lacks
	figureDiffering          // live members whose replica differs
	figureMisses             // of keys read, per second
	figureEvicted            // items, per second
	figureMemory             // bytes of items
	figureConnections        // of clients
	numFigures
)

var figureNames = [numFigures]string{
	"reads", "writes", "failed", "hits", "read_p50", "read_p99", "read_p999", "write_p50", "write_p99", "write_p999", "behind", "ahead", "differing",
	"misses", "evicted", "memory", "connections",
}

// samples are what the web page draws, of the last 15 minutes, in memory of fixed size.
type samples struct {
	mu      sync.Mutex // guards what follows
	at      [maxSamples]int64
	figures [numFigures][maxSamples]figure
	oldest  int
	n       int
	stores  []storeView // of the newest sample
	health  observed    // of this controller; its state is why the level is not served
	known   map[string]observed

	// The rest is used only by the goroutine that takes samples.
	before counted
	failed time.Time                    // when commands were last seen to have failed
	seen   map[string]kvadapter.Latency // by server of the backend
}

// observed is a state, and when it was first seen.
type observed struct {
	state string
	since time.Time
}

// becomes sets the state, and returns the previous one.
func (o *observed) becomes(state string) (was string) {
	was = o.state
	if state != was || o.since.IsZero() {
		*o = observed{state, time.Now()}
	}
	return was
}

// millis is when it was first seen, in unix milliseconds; 0 if that is not known.
func (o *observed) millis() int64 {
	if o.since.IsZero() {
		return 0
	}
	return o.since.UnixMilli()
}

// counted are counters since the start, at one moment.
type counted struct {
	at time.Time
	Counts
	evicted, memory int64
}

func (a *Server) count(now time.Time) counted {
	c := counted{at: now, Counts: a.c.Counts()}
	r := ReplicaStats(a.c.Shards())
	c.evicted, c.memory = int64(r.Evicted), int64(r.UsedBytes)
	return c
}

// since returns the histogram of the time after before, and its total. A counter that is lower than
// before was reset: the server of the backend was replaced.
func (l Latencies) since(before Latencies) (diff Latencies, n uint64) {
	for b := range l {
		diff[b] = l[b]
		if l[b] >= before[b] {
			diff[b] -= before[b]
		}
		n += diff[b]
	}
	return diff, n
}

// quantile returns the q-quantile in milliseconds, interpolated in its bucket; none if nothing was
// counted.
func (l Latencies) quantile(q float64) figure {
	var n uint64
	for _, count := range l {
		n += count
	}
	if n == 0 {
		return none
	}
	rank := q * float64(n)
	below := 0.0
	for b, count := range l {
		if count > 0 && below+float64(count) >= rank {
			from, to := 0.0, 1.0
			if b > 0 {
				from, to = float64(uint64(1)<<(b-1)), float64(uint64(1)<<b)
			}
			if b == len(l)-1 { // it has no end
				to = from
			}
			return figure((from + (to-from)*(rank-below)/float64(count)) / 1000)
		}
		below += float64(count)
	}
	return none
}

// figuresOf is a sample of what was counted between two moments.
func figuresOf(before, now *counted) (f [numFigures]figure) {
	seconds := max(now.at.Sub(before.at).Seconds(), 1e-3)
	hits, misses := float64(now.Hits-before.Hits), float64(now.Misses-before.Misses)
	reads, nr := now.Reads.since(before.Reads)
	writes, nw := now.Writes.since(before.Writes)
	f[figureReads], f[figureWrites] = figure(float64(nr)/seconds), figure(float64(nw)/seconds)
	f[figureFailed] = figure(float64(now.Failed-before.Failed) / seconds)
	f[figureHits] = none
	if hits+misses > 0 {
		f[figureHits] = figure(hits / (hits + misses))
	}
	f[figureMisses] = figure(misses / seconds)
	f[figureEvicted] = figure(float64(now.evicted-before.evicted) / seconds)
	f[figureMemory], f[figureConnections] = figure(now.memory), figure(now.Connections)
	f[figureReadP50], f[figureReadP99], f[figureReadP999] = reads.quantile(.5), reads.quantile(.99), reads.quantile(.999)
	f[figureWriteP50], f[figureWriteP99], f[figureWriteP999] = writes.quantile(.5), writes.quantile(.99), writes.quantile(.999)
	f[figureBehind], f[figureAhead], f[figureDiffering] = none, none, none
	return f
}

// add keeps a sample.
func (s *samples) add(at time.Time, f [numFigures]figure, stores []storeView) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := (s.oldest + s.n) % maxSamples
	if s.n == maxSamples {
		s.oldest = (s.oldest + 1) % maxSamples
	} else {
		s.n++
	}
	s.at[i], s.stores = at.UnixMilli(), stores
	for k := range f {
		s.figures[k][i] = f[k]
	}
}

// columns is each figure's samples by name, the oldest first; at is when they were
// taken, in unix milliseconds.
func (s *samples) columns() (at []int64, figures map[string][]figure) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, figures = make([]int64, s.n), make(map[string][]figure, numFigures)
	for k, name := range figureNames {
		column := make([]figure, s.n)
		for i := range column {
			column[i] = s.figures[k][(s.oldest+i)%maxSamples]
		}
		figures[name] = column
	}
	for i := range at {
		at[i] = s.at[(s.oldest+i)%maxSamples]
	}
	return at, figures
}

// observe checks states and takes samples until the controller ends.
func (a *Server) observe() {
	ticks := time.NewTicker(checkEvery)
	defer ticks.Stop()
	a.samples.before = a.count(time.Now())
	for looks := 1; ; looks++ {
		select {
		case <-ticks.C:
		case <-a.ctx.Done():
			return
		}
		a.checkStates()
		if looks%checksPerSample == 0 && a.c.Shards() != nil {
			a.takeSample(time.Now())
		}
	}
}

// checkStates logs changes of state since the last check that nothing else logs.
func (a *Server) checkStates() {
	s := &a.samples
	if a.c.Serving() {
		health := ""
		if err := a.c.Ready(); err != nil {
			health = err.Error()
		}
		s.mu.Lock()
		was := s.health.becomes(health)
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
		was := now.becomes(state)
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
	if f[figureFailed] > 0 {
		if now.Sub(s.failed) > quiet {
			a.o.Log.Warn("commands fail with SERVER_ERROR", zap.Uint64("count", counted.Failed-s.before.Failed))
		}
		s.failed = now
	}
	s.before = counted
	if g, ok := a.group(); ok {
		st := g.Status()
		f[figureBehind] = figure(max(int64(st.Commit)-int64(st.Applied), 0))
		if st.Role == "leader" { // only the leader knows
			f[figureAhead] = 0
			for _, m := range st.Members {
				f[figureAhead] = max(f[figureAhead], figure(int64(st.Last)-int64(m.Match)))
			}
		}
	} else if gossip, ok := a.gossiping(); ok {
		f[figureBehind], f[figureAhead], f[figureDiffering] = 0, 0, 0
		for _, p := range gossip.Status().Peers {
			if p.Heard < 0 {
				continue // no digest yet
			}
			f[figureBehind], f[figureAhead] = max(f[figureBehind], figure(p.Behind)), max(f[figureAhead], figure(p.Lag))
			if p.Alive && !p.Equal {
				f[figureDiffering]++
			}
		}
	}
	s.add(now, f, a.sampleStores())
}

// sampleStores lists the servers of backends, with their latencies since the last sample.
func (a *Server) sampleStores() (all []storeView) {
	seen := make(map[string]kvadapter.Latency)
	for _, server := range backendServers(a.c.Shards()) {
		since, _ := Latencies(server.Latency.Buckets).since(a.samples.seen[server.Addr].Buckets)
		seen[server.Addr] = server.Latency
		all = append(all, storeView{Server: server.Addr, P50: since.quantile(.5), P99: since.quantile(.99)})
	}
	a.samples.seen = seen
	return all
}
