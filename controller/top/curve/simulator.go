package curve

import (
	"maps"
	"slices"
	"sync"
	"time"
	"unsafe"

	"github.com/attunekv/attune/internal/transport/wire"
)

const (
	// MaxKeyspaces is how many keyspaces are simulated: the first that have an access.
	MaxKeyspaces = 16
	// maxKeys bounds the sampled keys of a keyspace, whatever the memory. A nearly empty cache has minKeyLimit.
	maxKeys     = 32 << 10
	minKeyLimit = 4 << 10
	// accessRate is how many accesses are replayed per second for each controller, for up to ratedControllers.
	accessRate       = 4096
	ratedControllers = 4

	// reorder is how long accesses wait for earlier ones of other controllers, and maxWaiting bounds their bytes.
	reorder    = 500 * time.Millisecond
	maxWaiting = 2 * MaxAccessBytes
	// maxSkew is the largest tolerated difference between the send time and the arrival time of a batch. Beyond it,
	// the times in the batch are shifted by that difference.
	maxSkew = 100 * time.Millisecond
	// Silence is the time without a batch after which a controller no longer counts.
	Silence = 30 * time.Second

	// baseBytes is the memory of a Simulator besides its simulations.
	baseBytes = int64(unsafe.Sizeof(history{})) + maxFlushes*320 + maxWaiting + MaxAccessBytes
)

// Simulator replays the batches of all controllers. Its methods may be called concurrently.
type Simulator struct {
	mu          sync.Mutex // guards everything
	prefixes    []string   // of the keyspaces
	maxKeys     int        // of each simulation
	simulations map[string]*simulation
	senders     map[string]*sender // by name
	history     *history           // nil before the first simulation
	flushes     flushes

	waiting      []*arrival // in the order of their arrival
	waitingBytes int
}

// sender is the state of a controller as of its last batch.
type sender struct {
	lastBatch  time.Time
	footprints map[string]Footprint // by prefix
}

// arrival is a batch that is not completely replayed.
type arrival struct {
	*Batch
	shift    int64 // microseconds that are added to its times
	rest     wire.Reader
	next     Access // the first access that is not replayed, unless ended
	keyspace []byte // of next
	ended    bool
}

func (b *arrival) advance() {
	b.keyspace = readAccess(&b.rest, &b.next)
	b.next.Time += b.shift
	b.ended = b.rest.Bad
}

// NewSimulator returns a simulator for the keyspaces with the given prefixes. It uses at most memory bytes, which
// must be at least 4 MiB.
func NewSimulator(prefixes []string, memory int64) *Simulator {
	each := (memory-baseBytes)/int64(min(max(len(prefixes), 1), MaxKeyspaces)) - simulationBytes
	return &Simulator{
		prefixes: prefixes, maxKeys: int(min(max(each/keyBytes, 16), maxKeys)),
		simulations: make(map[string]*simulation), senders: make(map[string]*sender),
	}
}

// Add queues a batch from the named controller for replay, and retains b. It returns the accesses that the
// controller is to record from now on, by the prefix of the keyspace. For a keyspace that is missing from the result,
// the selection is [Everything].
func (m *Simulator) Add(from string, b *Batch, now time.Time) map[string]Selection {
	m.mu.Lock()
	defer m.mu.Unlock()
	footprints := make(map[string]Footprint)
	for _, k := range b.Keyspaces {
		if k.Footprint.Held > 0 {
			footprints[k.Prefix] = k.Footprint
		}
	}
	m.senders[from] = &sender{now, footprints}
	maps.DeleteFunc(m.senders, func(_ string, s *sender) bool { return now.Sub(s.lastBatch) > Silence })
	for prefix, s := range m.simulations {
		m.measureLocked(prefix, s)
		s.allow(float64(accessRate*min(len(m.senders), ratedControllers)/len(m.simulations)), now.UnixMilli())
	}

	arrived := &arrival{Batch: b, rest: wire.Reader{Rest: b.Accesses}}
	if skew := now.Sub(time.UnixMicro(b.Sent)); skew.Abs() > maxSkew {
		arrived.shift = skew.Microseconds()
	}
	arrived.advance()
	m.waiting = append(m.waiting, arrived)
	m.waitingBytes += len(b.Accesses)
	m.replayLocked(now)

	selections := make(map[string]Selection)
	for _, prefix := range m.prefixes {
		if s := m.simulations[prefix]; s != nil {
			s.farFromFull = s.isFarFromFull()
			selections[prefix] = Selection{s.threshold, !s.farFromFull}
		} else if len(m.simulations) == MaxKeyspaces {
			selections[prefix] = Selection{}
		}
	}
	return selections
}

// footprintsLocked returns the footprints of a keyspace, in the order of the names of their controllers.
func (m *Simulator) footprintsLocked(prefix string) (footprints []Footprint) {
	for _, name := range slices.Sorted(maps.Keys(m.senders)) {
		if r, ok := m.senders[name].footprints[prefix]; ok {
			footprints = append(footprints, r)
		}
	}
	return footprints
}

func (m *Simulator) measureLocked(prefix string, s *simulation) {
	s.footprints = m.footprintsLocked(prefix)
	s.resize()
}

// simulationLocked returns the simulation of a keyspace, or nil if it gets none.
func (m *Simulator) simulationLocked(prefix []byte, now int64) *simulation {
	s := m.simulations[string(prefix)]
	if s != nil || len(m.simulations) == MaxKeyspaces || !slices.Contains(m.prefixes, string(prefix)) {
		return s
	}
	if m.history == nil {
		m.history = new(history)
	}
	s = &simulation{
		history: m.history, flushes: &m.flushes, threshold: AllKeys, pace: pace{last: now, began: now},
		maxKeys: m.maxKeys, numbers: make(map[uint64]int32),
	}
	m.simulations[string(prefix)] = s
	m.measureLocked(string(prefix), s)
	return s
}

// replayLocked replays waiting accesses in time order. It stops at an access that is so recent that an earlier one
// may still arrive from another controller.
func (m *Simulator) replayLocked(now time.Time) {
	until := now.Add(-reorder).UnixMicro()
	for {
		m.finishLocked(now)
		if len(m.waiting) == 0 {
			return
		}
		first := m.waiting[0]
		for _, b := range m.waiting[1:] {
			if b.next.Time < first.next.Time {
				first = b
			}
		}
		mayWait := len(m.senders) > 1 && m.waitingBytes <= maxWaiting
		if mayWait && first.next.Time > until {
			return
		}
		m.applyLocked(first)
		first.advance()
	}
}

func (m *Simulator) applyLocked(b *arrival) {
	a := &b.next
	now := a.Time / 1000
	switch {
	case a.Kind != Flush:
		if s := m.simulationLocked(b.keyspace, now); s != nil && s.threshold.Selects(a.Hash) {
			s.charge(now)
			s.replay(a, now, !b.Lossy)
		}
	case len(a.Key) == 0 && a.TTL == 0:
		for _, s := range m.simulations {
			s.flush(now)
		}
	default:
		m.flushes.add(a.Key, now+a.TTL)
	}
}

// finishLocked removes the batches that are replayed, and counts their gets.
func (m *Simulator) finishLocked(now time.Time) {
	m.waiting = slices.DeleteFunc(m.waiting, func(b *arrival) bool {
		if !b.ended {
			return false
		}
		m.waitingBytes -= len(b.Accesses)
		for _, k := range b.Keyspaces {
			if k.Gets == 0 || b.Lossy {
				continue
			}
			if s := m.simulationLocked([]byte(k.Prefix), now.UnixMilli()); s != nil {
				s.periods.current(now.UnixMilli()).countReal(k.Gets, k.Misses)
			}
		}
		return true
	})
}

// Memory returns the bytes that the simulator takes.
func (m *Simulator) Memory() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	bytes := int64(m.waitingBytes)
	if m.history != nil {
		bytes += int64(unsafe.Sizeof(*m.history))
	}
	for _, s := range m.simulations {
		bytes += s.memory()
	}
	return bytes
}

// Estimates returns the results for all keyspaces, in the order of their prefixes.
func (m *Simulator) Estimates(now time.Time) []Estimate {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.replayLocked(now)
	all := make([]Estimate, len(m.prefixes))
	for i, prefix := range m.prefixes {
		all[i] = estimate(m.simulations[prefix], m.footprintsLocked(prefix), now.UnixMilli())
		all[i].Keyspace = prefix
		if m.simulations[prefix] == nil && len(m.simulations) == MaxKeyspaces {
			all[i].Curve.Summary = tooManyKeyspaces
		}
	}
	return all
}
