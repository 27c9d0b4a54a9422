// Package state is the replicated state of one member of a gossip cluster. Every change of the
// replica goes through a [State], which keeps in step with it:
//
//   - the version vector: how many updates of each origin have taken effect (vector.go);
//   - the ring: the newest of those updates, to be sent to peers (ring.go);
//   - the sketch of the index, by which two members compare their entries;
//   - the records that wait for the journal (journal.go).
//
// A change is local ([State.Publish]), an update of another origin ([State.Receive], deliver.go), or
// copied by a reconciliation (transfer.go). A State sends nothing, knows no peers, and has no lock.
package state

import (
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/codec"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/sketch"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/replica"
)

const (
	// RingBytes is the default bound of the updates kept for sending and retransmission.
	RingBytes = 16 << 20
	// SketchCells is how many cells are maintained: enough for a difference of two
	// thirds of that, without a pass over the index.
	SketchCells = 1024
)

// Options describe a member.
type Options struct {
	ID      uint64 // origin of local writes; lost with the data, never reused
	Causal  bool   // an update is applied only after its dependencies
	Replica *replica.Replica
	Clock   *hlc.Clock
	Log     *zap.Logger
	// Applied is called with every remote change that was applied; it may be nil.
	Applied func(*attune.Change)
}

// State is the replicated state of one member.
type State struct {
	Options
	MaxSkew time.Duration
	Synced  bool // the initial sync is complete, or this member bootstrapped the cluster
	Ring    Ring
	// Aside bounds the bytes of each of these: the updates that wait for their dependencies, those that wait
	// for the journal beyond the ring's limit, and the values that a reconciliation has not installed yet.
	Aside int

	vector     map[uint64]*progress
	own        *progress // vector[ID]
	ownBytes   int64     // see WrittenBytes
	hash       uint64    // of the vector, as sent in digests
	sketch     *sketch.Live
	newest     attune.Version // of the changes received or loaded
	held       held
	backlog    *backlog // nil without a journal
	holdsBytes bool     // backend writes wait for the journal
	ready      chan struct{}
	stats      Stats

	build codec.Builder
	data  []byte       // buffer of appendOwn
	batch []heldUpdate // buffer of Receive, with deps
	deps  []wire.Dependency
}

// Stats are metrics, in updates unless they are called bytes.
type Stats struct {
	Received, Applied, Duplicates uint64
	HeldBack                      uint64 // had to wait for their dependencies
	Overflowed                    uint64 // dropped from full buffers, to be retransmitted
	TooFar                        uint64 // with a version far ahead of this clock

	Held, HeldBytes, RingBytes int // now
}

// New returns the state of a member that has seen no update.
func New(o Options) *State {
	s := &State{
		Options: o, Ring: newRing(RingBytes), Aside: HeldBytes, vector: make(map[uint64]*progress), ready: make(chan struct{}, 1),
		held:  held{origin: make(map[uint64]map[uint64]heldUpdate)},
		batch: make([]heldUpdate, 0, lookahead), deps: make([]wire.Dependency, 0, 8*lookahead),
	}
	s.own = s.reach(o.ID)
	s.Rescan()
	return s
}

// Stats returns the metrics.
func (s *State) Stats() Stats {
	st := s.stats
	st.Held, st.HeldBytes, st.RingBytes = s.held.count(), s.held.bytes, s.Ring.bytes
	return st
}

// Resize sets the bytes that s may keep for good, and the most that it may keep now.
func (s *State) Resize(share, most int) {
	s.Ring.Limit, s.Ring.Most = share, most-s.held.bytes
	s.Aside = max(most-share, share)
	s.Ring.trim()
	s.sketch.Limit(share / 4) // or many shards would take tens of bytes for each key
}

// Bytes returns the memory of the updates that are kept.
func (s *State) Bytes() int { return s.Ring.bytes + s.held.bytes }

// Ready has a value when there are updates to journal or to send. It needs no lock.
func (s *State) Ready() <-chan struct{} { return s.ready }

// Wake puts that value there. It needs no lock.
func (s *State) Wake() {
	select {
	case s.ready <- struct{}{}:
	default:
	}
}

// Publish merges a local change, which has its version, into the replica. If it is applied, it becomes
// the next update of this origin.
func (s *State) Publish(c *attune.Change, now time.Duration) (applied bool, err error) {
	was, is, applied, err := s.Replica.Merge(c, true, now)
	if !applied {
		return false, err
	}
	s.sketched(c.Key.Hash, was, is)
	s.build.BeginBare()
	s.build.Change(c)
	s.appendOwn(now)
	if s.holdsBytes {
		s.follow(c)
	}
	return true, err
}

// PublishFlush is Publish of a flush of all versions up to v.
func (s *State) PublishFlush(v attune.Version, now time.Duration) {
	s.RaiseFloor(v)
	s.build.BeginBare()
	s.build.Mark(codec.KindFlush, v, 0)
	s.appendOwn(now)
}

// appendOwn makes the record that was built the next update of this origin.
func (s *State) appendOwn(now time.Duration) {
	var buf [8]wire.Dependency
	deps := buf[:0]
	if s.Causal {
		// Only entries that grew since the last local update, which implies the rest.
		for _, p := range s.vector {
			if p.fresh {
				deps = append(deps, wire.Dependency{Origin: p.origin, Seq: p.seq})
				p.fresh = false
			}
		}
	}
	data := wire.AppendData(s.data[:0], deps, s.build.Raw())
	s.build.Release()
	s.advance(s.own, s.own.seq+1, now)
	s.Ring.add(wire.Update{Origin: s.ID, Seq: s.own.seq, Data: data})
	s.ownBytes += int64(cost(len(data)))
	s.data = data
	if len(data) >= ringOwn {
		s.data = nil // the ring owns it
	}
	s.Wake()
}

// apply applies a remote change. The key arrives as text, and is hashed here; an
// eviction may carry only the hash.
func (s *State) apply(rec *codec.Record, now time.Duration) {
	s.Observe(rec.Version, now)
	if rec.Kind == codec.KindFlush {
		s.RaiseFloor(rec.Version)
		return
	}
	c := &rec.Change
	if c.Key.Hash == (attune.KeyHash{}) {
		c.Key.Hash = s.Replica.Hash(c.Key.Text)
	}
	was, is, applied, _ := s.Replica.Merge(c, false, now) // bytes that do not fit are left to read repair
	if !applied {
		s.stats.Duplicates++
		return
	}
	s.stats.Applied++
	s.sketched(c.Key.Hash, was, is)
	s.arrived(c)
}

// arrived is called with every remote change that was applied.
func (s *State) arrived(c *attune.Change) {
	if s.holdsBytes {
		s.follow(c)
	} else {
		s.Replica.Queue().AwaitReplayCapacity()
	}
	if s.Applied != nil {
		s.Applied(c)
	}
}

// Observe advances the clock to a version of another member, unless that is too far ahead: it
// would set this clock wrong, too. Such a change is applied all the same, as replicas would
// diverge without it.
func (s *State) Observe(v attune.Version, now time.Duration) {
	s.newest = max(s.newest, v)
	if s.Clock.Reached(v) {
		return
	}
	if hlc.Millis(v) > s.Clock.At(now)+s.MaxSkew.Milliseconds() {
		s.stats.TooFar++
		return
	}
	s.Clock.Observe(v)
}

// Newest is the newest version that was received or loaded, even if the clock has not followed it.
func (s *State) Newest() attune.Version { return s.newest }

// RaiseFloor invalidates all versions up to v. The index excludes them at once, and so
// must the sketch.
func (s *State) RaiseFloor(v attune.Version) {
	if v > s.Replica.Floor() {
		s.Replica.Flush(v)
		s.noteVersion(recordFloor, v)
		s.Rescan()
	}
}

// SetHorizon sets and journals the agreed GC horizon.
func (s *State) SetHorizon(v attune.Version) {
	s.Replica.SetCollected(v)
	s.noteVersion(recordGC, v)
}

// Collect is [replica.Replica.Collect], and returns how many entries it dropped.
func (s *State) Collect(horizon attune.Version, entries int) (dropped uint64, done bool) {
	done = s.Replica.Collect(horizon, entries, func(h attune.KeyHash, was replica.Mark) {
		s.sketched(h, was, 0)
		dropped++
	})
	return dropped, done
}

// Cell is the first cell of the sketch: members with equal ones have equal entries.
func (s *State) Cell() sketch.Cell { return s.sketch.Total() }

// Cells are all SketchCells of them, until the next change.
func (s *State) Cells() []sketch.Cell { return s.sketch.Cells() }

// Secret is that of the sketch. It is as secret as the hash's, and as equal on all members.
func (s *State) Secret() sketch.Secret { return sketch.Secret(s.Replica.Hash([]byte("sketch"))[0]) }

// SketchKey are those bits of a hash by which the index finds it.
func SketchKey(h attune.KeyHash) uint64 { return h[0]&(0xff<<56) | h[1]&(1<<56-1) }

// sketched brings the sketch up to date with an entry of the index.
func (s *State) sketched(h attune.KeyHash, was, is replica.Mark) {
	s.sketch.Replace(SketchKey(h), uint64(was), uint64(is))
}

// Rescan derives the sketch and the newest version from the index, after that was changed directly.
func (s *State) Rescan() {
	s.sketch = sketch.NewLive(s.Secret(), SketchCells)
	for i := range replica.Segments {
		s.Replica.Each(i, func(h attune.KeyHash, m replica.Mark) {
			s.sketched(h, 0, m)
			s.newest = max(s.newest, m.Version())
		})
	}
}
