package replica

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"
	"unsafe"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/internal/resource/spill"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/policy"
	"github.com/attunekv/attune/replica/room"
	"github.com/attunekv/attune/replica/transfer"
	"github.com/attunekv/attune/replica/values"
	"github.com/attunekv/attune/replica/writebehind"
)

// Sentinel errors of reads.
var (
	// ErrMissing is returned by Get when the index has the item and the backend does not have its
	// bytes. The engine fetches them from a peer. If they are lost, it removes exactly the version of the Item
	// returned with the error, and the read is a miss.
	ErrMissing = errors.New("the value is missing in the backend")
	// ErrBusy is returned by Get when the key was overwritten faster than its
	// bytes could be fetched, several times in a row. The item is intact.
	ErrBusy = failure.Contended
)

// maxReads limits how often Get fetches bytes that turn out not to match the version that is in the
// index by then.
const maxReads = 64

// Options configure a Replica.
type Options struct {
	// Backend stores the bytes. Its owner closes it, after the replica's last use.
	Backend kvadapter.Backend
	// MemoryLimit is the threshold of Over, in bytes, for the index plus the memory used by a
	// [kvadapter.Memory], or by the keys of cache servers; 0 is no limit.
	MemoryLimit int64
	// Eviction is the initial policy.
	Eviction policy.Eviction
	// Gen is the generation of the cluster's data, part of every stamp. Bytes of
	// another generation count as missing.
	Gen uint32
	// Seed keys the hash. It must be secret if untrusted clients choose keys, and
	// equal on all controllers of a cluster.
	Seed uint64
	// HotCache is the size in bytes of the cache of frequently read values of an external backend.
	// It does not count against MemoryLimit; 0 disables it.
	HotCache int64
	// Tombstones keeps a tombstone for each removed item until Collect drops it. Changes are then
	// made by Merge and MergeAll, which require it, and never by Apply.
	Tombstones bool
	// Budget bounds the write-behind queue, and has the temporary file; nil selects a default.
	Budget *budget.Budget
	// Start is the origin of the times passed to Merge and ApplyAt; zero means now.
	Start time.Time
	// Taps receive evictions. Replicas may share them.
	Taps []*policy.Tap
	// SweepTurns is shared by the replicas of a controller. It may be nil.
	SweepTurns values.SweepTurns
	// Capacity is shared by the replicas that use the same cache servers. It may be nil.
	Capacity *room.Capacity
	// Shared reports whether peers use the same cache servers, and so the same records. If it is nil, none does.
	Shared func() bool
	// Log may be nil.
	Log *zap.Logger
}

// Replica is one controller's copy of a shard. Its methods may be called concurrently.
type Replica struct {
	// The parts are safe for concurrent use. Callers use them directly, but change entries only through the Replica.
	Values   values.Store
	Missing  *values.Missing // of Values
	Room     room.Account
	Policy   policy.Policy
	Transfer transfer.Transfer

	memory       *values.Memory     // Values if it is in this process, for the direct calls of gets; else nil
	queue        *writebehind.Queue // of Values
	backend      kvadapter.Backend
	budget       *budget.Budget
	lossReported atomic.Int64 // the unix minute of the last line of ReportLoss
	log          *zap.Logger

	watchers watchers
	flushes  flushes

	sweep   sweep
	collect struct {
		index.Pass
		horizon attune.Version // of this pass
	}

	Index index.Index
}

// Open returns an empty Replica over o.Backend. It starts nothing.
func Open(o Options) *Replica {
	o.Budget = budget.OrDefault(o.Budget)
	r := &Replica{backend: o.Backend, budget: o.Budget}
	r.log = cmp.Or(o.Log, zap.NewNop())
	r.Index.Init(index.Options{
		Seed: o.Seed, Gen: o.Gen, Tombstones: o.Tombstones, Start: o.Start,
		Cost: values.CostOf(o.Backend), Fixed: int64(unsafe.Sizeof(*r)),
	})
	r.Room.Init(&r.Index, o.Capacity, r.Policy.Evicts, r.Policy.CheckFull)
	r.Values = values.Open(values.Options{
		Backend: o.Backend, Index: &r.Index, Room: &r.Room, Budget: o.Budget, Log: r.log, SweepTurns: o.SweepTurns, Shared: o.Shared,
		Saving: r.Transfer.Saving, BeforeWrites: r.Transfer.BeforeWrites,
	})
	r.memory, _ = r.Values.(*values.Memory)
	r.Missing, r.queue = r.Values.Missing(), r.Values.Queue()
	r.Policy.Init(policy.Options{
		Index: &r.Index, Room: &r.Room, Eviction: o.Eviction, Taps: o.Taps, Key: r.Values.Key, Free: r.free,
		Proposing: func(c attune.Change) { r.observeEvictions(CacheFull, c) },
	})
	r.Transfer.Init(transfer.Options{
		Index: &r.Index, Room: &r.Room, Values: r.Values, Budget: o.Budget, Read: r.readMany, Replaced: r.indexReplaced,
	})
	r.Resize(o.MemoryLimit, o.HotCache)
	return r
}

// indexReplaced tells the parts that follow single changes of an install.
func (r *Replica) indexReplaced() {
	r.watchers.lose()
	r.Policy.IndexReplaced()
}

// Hash returns the hash that identifies a key in this shard.
func (r *Replica) Hash(text []byte) attune.KeyHash { return r.Index.Hash(text) }

// Len is the number of items, including expired and flushed ones until they are removed.
func (r *Replica) Len() int { return r.Index.Len() }

// Peek returns the indexed metadata of a key, without its Value, or the zero Item if it is absent.
// The item may be expired. With bump the item counts as read; the returned Item has the state
// before that.
func (r *Replica) Peek(key attune.Key, bump bool) attune.Item {
	s := r.Index.Segment(key.Hash)
	s.Lock()
	defer s.Unlock()
	e := r.Index.Visible(s, &key)
	if e == nil {
		return attune.Item{}
	}
	it := s.Item(e)
	if bump {
		r.Policy.NoteRead(e, r.Index.Now())
	}
	return it
}

// WasUsed reports whether an item was used after it was stored, as far as eviction knows.
func (r *Replica) WasUsed(key attune.Key) bool {
	s := r.Index.Segment(key.Hash)
	s.Lock()
	defer s.Unlock()
	e := r.Index.Visible(s, &key)
	return e != nil && e.Uses() > 0
}

// NoteUse makes eviction treat an item as if it was read, although no client has fetched it. It ignores an absent key.
func (r *Replica) NoteUse(key attune.Key) {
	s := r.Index.Segment(key.Hash)
	s.Lock()
	defer s.Unlock()
	if e := r.Index.Visible(s, &key); e != nil {
		r.Policy.NoteUse(e, r.Index.Now())
	}
}

// Get is Peek with the Value. One shorter than [kvadapter.Large] is appended to
// buf[:0], growing it if it must; a larger one is shared and must not be
// modified. An absent key is the zero Item and no error. Errors: [ErrMissing], and
// those of the backend, with the Item as indexed; [ErrBusy].
func (r *Replica) Get(ctx context.Context, key attune.Key, buf []byte, bump bool) (attune.Item, error) {
	if r.memory != nil {
		var used time.Time
		if bump {
			used = time.Now()
		}
		var it attune.Item
		err := r.Load(&key, buf, used, &it)
		return it, err
	}
	var got Got
	for range maxReads {
		it, ok, err := r.TryGet(key, &got, bump)
		if ok {
			if n := len(it.Value); n > 0 && n < kvadapter.Large {
				it.Value = append(buf[:0], it.Value...) // it may be shared
			}
			return it, err
		}
		got = r.queue.Load(ctx, key, Got{Stored: it.Stored, Size: it.Size}, buf)
	}
	return attune.Item{}, ErrBusy
}

// GetAsOfNow is Get without a use of the item. If the key is written or removed while the backend is read, it still
// returns the earlier item, provided that the backend has returned its bytes. The Value must not be modified.
func (r *Replica) GetAsOfNow(ctx context.Context, key attune.Key, buf []byte) (attune.Item, error) {
	if r.memory != nil {
		return r.Get(ctx, key, buf, false)
	}
	was, final, err := r.TryGet(key, new(Got), false)
	if final {
		return was, err
	}
	got := r.queue.Load(ctx, key, Got{Stored: was.Stored, Size: was.Size}, buf)
	if got.Err == nil && r.Index.MatchesItem(&was, &got.Record) {
		was.Value = notNil(got.Record.Value)
		return was, nil
	}
	if it, final, err := r.TryGet(key, &got, false); final {
		return it, err
	}
	return r.Get(ctx, key, buf, false)
}

// Load is Get of an [Replica.Immediate] replica, for callers that read many keys and the clock once. It fills in
// *it, which must be the zero Item. The item counts as read at the time used, unless used is zero.
func (r *Replica) Load(key *attune.Key, buf []byte, used time.Time, it *attune.Item) error {
	s := r.Index.Segment(key.Hash)
	s.Lock()
	defer s.Unlock()
	e := r.Index.Visible(s, key)
	if e == nil {
		return nil
	}
	if e.Bare() {
		*it = s.Item(e)
		it.Value = []byte{}
		return nil
	}
	s.Fill(e, it)
	if !used.IsZero() {
		r.Policy.NoteRead(e, r.Index.At(used))
	}
	value, found := r.memory.Read(e, buf)
	if !found || len(value) != it.Size {
		s.CountMissing(found)
		return ErrMissing
	}
	it.Value = notNil(value)
	return nil
}

// Got is the result of reading a key from an external backend, for the version that was in the
// index when the read began.
type Got = writebehind.Got

// TryGet is Get without waiting for an external backend. ok reports that the result is final: the
// key is absent; its bytes are in the write-behind queue, the hot cache or got; or got shows that
// they are missing, or has the error of reading them. A Value is shared and must not be modified. If
// not ok, the item does not count as read yet. The caller fetches the bytes and calls TryGet again
// with the result, which is then final unless the key was written meanwhile.
//
// A fetch thus supplies only bytes. The index selects the version at the time of the response, so
// reads that are answered in order observe writes in order.
func (r *Replica) TryGet(key attune.Key, got *Got, bump bool) (it attune.Item, ok bool, err error) {
	s := r.Index.Segment(key.Hash)
	s.Lock()
	defer s.Unlock()
	e := r.Index.Visible(s, &key)
	if e == nil {
		return attune.Item{}, true, nil
	}
	it = s.Item(e)
	it.Value = r.queue.Value(key.Hash, it.Stored)
	switch {
	case e.Bare(), r.Values.Forgotten(e):
		it.Value, it.Size, it.Expires = []byte{}, 0, 1 // see segment.item
	case it.Value != nil:
	case r.Values.Hot().Load(&r.Index, &it, key.Hash):
		s.HotHits++
	case got.Stored != 0 && got.Err == nil && r.Index.MatchesItem(&it, &got.Record):
		it.Value = notNil(got.Record.Value)
		s.HotMisses++
		if h := r.Values.Hot(); bump && (it.Fetched || h.HasCapacity()) {
			h.Add(key.Hash, got.Record)
		}
	case got.Stored != it.Stored:
		return it, false, nil
	case got.Err != nil && !errors.Is(got.Err, kvadapter.ErrNotFound):
		return it, true, got.Err
	default:
		s.CountMissing(got.Err == nil)
		err = ErrMissing
	}
	if bump {
		r.Policy.NoteRead(e, r.Index.Now())
	}
	return it, true, err
}

// NeedsFetch reports whether the bytes of a key must be fetched before it can be read,
// and records their version and size in got.
func (r *Replica) NeedsFetch(key attune.Key, got *Got) bool {
	s := r.Index.Segment(key.Hash)
	s.Lock()
	defer s.Unlock()
	e := r.Index.Visible(s, &key)
	if e == nil || e.Bare() || r.Values.Forgotten(e) {
		return false
	}
	it := s.Item(e)
	if r.queue.Value(key.Hash, it.Stored) != nil || r.Values.Hot().Load(&r.Index, &it, key.Hash) {
		return false
	}
	*got = Got{Stored: it.Stored, Size: it.Size}
	return true
}

// notNil returns v, or an empty slice if v is nil, as a nil Value means that the bytes were not found.
func notNil(v []byte) []byte {
	if v == nil {
		return []byte{}
	}
	return v
}

// Prefetch is [index.Index.Prefetch].
func (r *Replica) Prefetch(key attune.KeyHash, step int) {
	r.Index.Prefetch(key, step, func(e *index.Entry) {
		if r.memory != nil {
			r.memory.Prefetch(e)
		} else {
			r.Values.PrefetchKey(e) // an eviction needs the text
		}
	})
}

// Queue returns the write-behind queue of the backend. It stays empty if the backend is in this process.
func (r *Replica) Queue() *writebehind.Queue { return r.queue }

// Spill returns the temporary file of the controller.
func (r *Replica) Spill() *spill.File { return &r.budget.Spill }

// Immediate reports whether the backend is in this process: then AwaitStored never
// waits, and Get never fails because a server is unavailable.
func (r *Replica) Immediate() bool { return r.memory != nil }
