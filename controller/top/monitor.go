package top

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/policy"
)

// Options connect a [Monitor] to its controller.
type Options struct {
	Name      string
	Layout    func() Layout           // called about once a second while sampling is on
	Cluster   func() *cluster.Cluster // returns nil for a controller that is alone
	Account   *budget.Account         // counts the memory of the samples, and bounds it
	Evictions *policy.Tap             // of all local replicas
	Internal  func(key []byte) bool   // reports whether an item belongs to the controllers themselves
}

// Layout describes the current keyspaces and local replicas of a controller.
type Layout struct {
	MemoryLimit int64      // of this controller, in bytes
	Keyspaces   []Keyspace // a key is in the first whose prefix it has; the last has the prefix ""
}

// Keyspace is a keyspace as one controller has it.
type Keyspace struct {
	Prefix string
	Shards int // in the whole cluster
	Copies int // how many replicas of a shard are alive
	// Limit is the keyspace's share of the memory limit, in bytes; 0 means no limit. Usable is the part of Limit that
	// the keyspace can fill.
	Limit, Usable int64
	Replicas      map[int]*replica.Replica // the local replicas, by shard number
}

// Monitor samples for one controller, and answers requests for reports. Its methods may be called concurrently.
type Monitor struct {
	o         Options
	sampler   atomic.Pointer[sampler] // nil while sampling is off
	switching sync.Mutex              // held while sampler is replaced
	reports   chan struct{}           // has an element for each HTTP request whose report is being made
}

// New returns a monitor whose sampling is off.
func New(o Options) *Monitor { return &Monitor{o: o, reports: make(chan struct{}, maxReports)} }

// Start turns sampling on, unless it is on. Probes notice that at their next [Probe.Attach].
func (m *Monitor) Start() {
	m.switching.Lock()
	defer m.switching.Unlock()
	if m.sampler.Load() != nil {
		return
	}
	s := newSampler(&m.o)
	ctx, cancel := context.WithCancel(context.Background())
	s.cancel = cancel
	s.running.Go(func() { s.deliverAll(ctx) })
	s.running.Go(func() { s.surveyor.run(ctx) })
	m.sampler.Store(s)
}

// Stop turns sampling off, drops the samples, and returns when no replica is used any more.
func (m *Monitor) Stop() {
	m.switching.Lock()
	defer m.switching.Unlock()
	s := m.sampler.Swap(nil)
	if s == nil {
		return
	}
	s.cancel()
	s.running.Wait()
	s.window.close()
	s.memory.Hold(0)
}
