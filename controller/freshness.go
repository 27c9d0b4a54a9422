package controller

import (
	"cmp"
	"iter"
	"math"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/keyspace"
)

const (
	// measureEvery is the shortest time between two measurements of a replica's age, and
	// measureRarely the longest.
	measureEvery  = 100 * time.Millisecond
	measureRarely = time.Second
	// wantedFor is how long the age is measured after a request has needed it.
	wantedFor = 10 * time.Second

	unknownAge = time.Duration(math.MaxInt64)
)

// freshness knows how old a replica is at most: it has what its peers had when the last successful
// Recent began. That needs no common clock, and is the same at all levels.
type freshness struct {
	policy    atomic.Pointer[keyspace.Reads] // nil: no bound, no fallback
	at        atomic.Pointer[time.Time]      // nil: never measured
	wanted    atomic.Int64                   // until this unix second
	cutOff    atomic.Bool                    // the last measurement has failed
	measuring atomic.Bool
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

func (f *freshness) age(now time.Time) time.Duration {
	if at := f.at.Load(); at != nil {
		return max(now.Sub(*at), 0)
	}
	return unknownAge
}

func (f *freshness) want(now time.Time) {
	if until := now.Add(wantedFor).Unix(); f.wanted.Load() != until {
		f.wanted.Store(until)
	}
}

func (f *freshness) due(now time.Time) bool {
	p := f.policy.Load()
	return now.Unix() < f.wanted.Load() || p != nil && f.age(now) > min(cmp.Or(p.MaxStaleness/4, measureRarely), measureRarely)
}

// degraded reports whether the replica is cut off, and serves reads all the same.
func (f *freshness) degraded() bool {
	p := f.policy.Load()
	return p != nil && p.Fallback != "" && f.cutOff.Load()
}

// Health is that of the engine, but a replica that falls back is still of use to clients.
func (sh *shard) Health() error {
	if sh.fresh.degraded() {
		return nil
	}
	return sh.engine.Health()
}

// serving returns the replicas that clients use.
func (n *Node) serving() iter.Seq[*shard] {
	return func(yield func(*shard) bool) {
		all := []*shard{n.root.Load()}
		if k := n.keeper.Load(); k != nil {
			all = k.routes.Load().local
		}
		for _, sh := range all {
			if sh != nil && !yield(sh) {
				return
			}
		}
	}
}

// measureAges measures the replicas whose age is needed, until the node ends.
func (n *Node) measureAges() {
	for tick := time.Tick(measureEvery); ; {
		select {
		case <-n.ctx.Done():
			return
		case now := <-tick:
			for sh := range n.serving() {
				if sh.fresh.due(now) && !sh.fresh.measuring.Swap(true) {
					n.watching.Go(func() { n.measure(sh) })
				}
			}
		}
	}
}

func (n *Node) measure(sh *shard) {
	f, c, began := &sh.fresh, new(attune.Call), time.Now()
	defer f.measuring.Store(false)
	if await(n.ctx, cmp.Or(n.inUse().OpTimeout, measureRarely), c, sh.engine.Recent) != nil {
		return
	}
	if c.Err == nil {
		f.at.Store(&began)
	}
	was := f.degraded()
	switch f.cutOff.Store(c.Err != nil); {
	case f.degraded() == was:
	case was:
		n.log.Info("the quorum is back: reads no longer fall back", zap.Int("shard", sh.number))
	default:
		n.log.Warn("no quorum: reads fall back to what this replica has", zap.Int("shard", sh.number), zap.Error(c.Err))
	}
}
