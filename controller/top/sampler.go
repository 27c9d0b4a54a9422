package top

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/controller/top/curve"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/replica"
)

// sampler is the state of a [Monitor] while sampling is on.
type sampler struct {
	o       *Options
	cancel  context.CancelFunc
	running sync.WaitGroup

	window    *window
	recorder  *curve.Recorder
	surveyor  *surveyor
	simulator atomic.Pointer[curve.Simulator] // nil unless this controller has it
	memory    *budget.Claim                   // used by deliverAll

	spaces atomic.Pointer[[]*space] // in the order of Layout.Keyspaces; replaced, never modified

	measuring sync.Mutex                 // held by measure; guards evicted, and footprint and evictedAt of the spaces
	evicted   map[*replica.Replica]int64 // the counter of each replica when it was last read
}

// stripes is how many sets of counters a keyspace has, so that cores do not compete for cache lines.
const stripes = 64

// space is the state of a keyspace.
type space struct {
	prefix    string
	selection atomic.Pointer[curve.Selection]
	copies    atomic.Int64
	evictions atomic.Uint64 // on the local replicas

	footprint curve.Footprint
	evictedAt time.Time
	delivered getCounts // the gets that earlier batches reported; used by deliverAll

	counters [stripes]struct {
		_            [48]byte
		hits, misses atomic.Uint64
	}
}

// getCounts count gets by their result.
type getCounts struct{ hits, misses uint64 }

func (sp *space) gets() (sum getCounts) {
	for i := range sp.counters {
		sum.hits += sp.counters[i].hits.Load()
		sum.misses += sp.counters[i].misses.Load()
	}
	return sum
}

// spaceOf returns the keyspace of a key.
func spaceOf(all []*space, key []byte) *space {
	last := len(all) - 1
	for _, sp := range all[:last] {
		if len(key) >= len(sp.prefix) && string(key[:len(sp.prefix)]) == sp.prefix {
			return sp
		}
	}
	return all[last]
}

func prefixesOf(all []*space) []string {
	prefixes := make([]string, len(all))
	for i, sp := range all {
		prefixes[i] = sp.prefix
	}
	return prefixes
}

func newSampler(o *Options) *sampler {
	s := &sampler{o: o, recorder: curve.NewRecorder(), surveyor: newSurveyor(o), memory: o.Account.Claim()}
	s.spaces.Store(new([]*space))
	s.measure(time.Now())
	s.window = newWindow(o.Evictions, func(key []byte) float64 { return float64(spaceOf(*s.spaces.Load(), key).copies.Load()) })
	return s
}

// measure brings the keyspaces up to date with the layout and the replicas.
func (s *sampler) measure(now time.Time) {
	s.measuring.Lock()
	defer s.measuring.Unlock()
	former := *s.spaces.Load()
	byPrefix := make(map[string]*space, len(former))
	for _, sp := range former {
		byPrefix[sp.prefix] = sp
	}
	var all []*space
	evicted := make(map[*replica.Replica]int64)
	for _, k := range s.o.Layout().Keyspaces {
		sp := byPrefix[k.Prefix]
		if sp == nil {
			sp = &space{prefix: k.Prefix}
			sp.selection.Store(&curve.Everything)
		}
		sp.copies.Store(int64(max(k.Copies, 1)))
		sp.footprint = curve.Footprint{Shards: k.Shards, Held: len(k.Replicas)}
		for _, r := range k.Replicas {
			o := r.Occupancy()
			evicted[r] = o.Evicted
			if more := o.Evicted - s.evicted[r]; more > 0 {
				sp.evictions.Add(uint64(more))
				sp.evictedAt = now
			}
			addReplica(&sp.footprint, &k, &o)
			sp.footprint.Policy = r.Policy.Eviction().String()
		}
		sp.footprint.Evicting = now.Sub(sp.evictedAt) < time.Minute
		all = append(all, sp)
	}
	s.evicted = evicted
	if !slices.Equal(all, former) {
		s.spaces.Store(&all)
		s.simulator.Store(nil) // the keyspaces now have other keys and other shares of the memory
	}
}

// addReplica adds a replica of k to its footprint.
func addReplica(footprint *curve.Footprint, k *Keyspace, o *replica.Occupancy) {
	footprint.Items += o.Items
	footprint.Used += o.Used
	footprint.Fixed += o.Fixed
	switch {
	case o.Capacity > 0:
		footprint.Resource = curve.Servers
		if o.Disk {
			footprint.Resource = curve.Disk
		}
		footprint.Limit += o.Capacity
		footprint.Usable += o.Capacity
	case o.Values:
		footprint.Resource, footprint.Limit, footprint.Usable = curve.Memory, k.Limit, k.Usable
	}
}
