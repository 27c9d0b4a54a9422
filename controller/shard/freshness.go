package shard

import (
	"cmp"
	"iter"
	"math"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/controller/env"
)

const (
	// minMeasureInterval and maxMeasureInterval bound the time between two measurements of a
	// replica's age.
	minMeasureInterval = 100 * time.Millisecond
	maxMeasureInterval = time.Second
	// wantedFor is how long the age is measured after a request has needed it.
	wantedFor = 10 * time.Second

	unknownAge = time.Duration(math.MaxInt64)
)

// freshness tracks an upper bound on a replica's staleness: the replica has all writes that its peers had when the last
// successful barrier began. This bound needs no common clock, and works the same way at all levels.
type freshness struct {
	policy atomic.Pointer[keyspace.Reads] // nil if there is neither a bound nor a fallback
	recent measurement                    // by Engine.Recent, for the policy, which must tolerate a failed peer
	latest measurement                    // by Engine.Latest, for the strict bounds and ages that requests ask for
	wanted atomic.Int64                   // latest is measured until this unix second
}

// measurement is a barrier that is repeated periodically to measure the age of a replica.
type measurement struct {
	at              atomic.Pointer[time.Time] // when the last successful barrier began; nil before the first
	failed, running atomic.Bool
}

func (f *freshness) configure(r keyspace.Reads) {
	if r.Fallback == keyspace.Refuse {
		r.Fallback = ""
	}
	if r.MaxStaleness == 0 && r.Fallback == "" {
		f.policy.Store(nil)
	} else {
		f.policy.Store(&r)
	}
}

func (m *measurement) age(now time.Time) time.Duration {
	if at := m.at.Load(); at != nil {
		return max(now.Sub(*at), 0)
	}
	return unknownAge
}

// want records that a request needs the age, so that it is measured for wantedFor.
func (f *freshness) want(now time.Time) {
	if until := now.Add(wantedFor).Unix(); f.wanted.Load() != until {
		f.wanted.Store(until)
	}
}

// due reports whether the policy needs a new measurement.
func (f *freshness) due(now time.Time) bool {
	p := f.policy.Load()
	return p != nil && f.recent.age(now) > min(cmp.Or(p.MaxStaleness/4, maxMeasureInterval), maxMeasureInterval)
}

// degraded reports whether the replica is partitioned from its peers but still serves reads.
func (f *freshness) degraded() bool {
	p := f.policy.Load()
	return p != nil && p.Fallback != "" && f.recent.failed.Load()
}

// Health returns the engine's health, except that a replica that serves fallback reads counts as
// healthy.
func (sh *Shard) Health() error {
	if sh.fresh.degraded() {
		return nil
	}
	return sh.Engine.Health()
}

// Degraded reports whether the replica is partitioned from its peers but still serves reads.
func (sh *Shard) Degraded() bool { return sh.fresh.degraded() }

// Age returns an upper bound on the staleness of the replica. It is known only in a keyspace with max-staleness
// or a fallback.
func (sh *Shard) Age() (age time.Duration, known bool) {
	age = sh.fresh.recent.age(time.Now())
	return age, sh.fresh.policy.Load() != nil && age != unknownAge
}

// MeasureAges periodically measures the age of the replicas for which it is needed, until the controller stops. serving
// returns the replicas that clients use.
func MeasureAges(e *env.Env, serving func() iter.Seq[*Shard]) {
	for tick := time.Tick(minMeasureInterval); ; {
		select {
		case <-e.Ctx.Done():
			return
		case now := <-tick:
			for sh := range serving() {
				f := sh.fresh
				if f.due(now) && !f.recent.running.Swap(true) {
					e.Background.Go(func() { sh.measure(e, &f.recent, sh.Engine.Recent) })
				}
				if now.Unix() < f.wanted.Load() && !f.latest.running.Swap(true) {
					e.Background.Go(func() { sh.measure(e, &f.latest, sh.Engine.Latest) })
				}
			}
		}
	}
}

// measure runs one barrier, records its outcome in m, and logs when reads begin or cease to fall back.
func (sh *Shard) measure(e *env.Env, m *measurement, barrier func(*attune.Call) bool) {
	f, c, began := sh.fresh, new(attune.Call), time.Now()
	defer m.running.Store(false)
	if Await(e.Ctx, cmp.Or(e.InUse().OpTimeout, maxMeasureInterval), c, barrier) != nil {
		return
	}
	if c.Err == nil {
		m.at.Store(&began)
	}
	was := f.degraded()
	m.failed.Store(c.Err != nil)
	switch {
	case f.degraded() == was:
	case was:
		e.Log.Info("the quorum is back: reads no longer fall back", zap.Int("shard", sh.Number))
	default:
		e.Log.Warn("no quorum: reads fall back to what this replica has", zap.Int("shard", sh.Number), zap.Error(c.Err))
	}
}
