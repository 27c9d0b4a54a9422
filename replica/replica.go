package replica

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/zeebo/xxh3"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/prefetch"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/writebehind"
)

// Sentinel errors of reads.
var (
	// ErrGone is returned by Get when the index has the item and the backend does not have its
	// bytes. The engine removes exactly the version of the Item returned with the error, and the
	// read is a miss.
	ErrGone = errors.New("bytes lost by the backend")
	// ErrBusy is returned by Get when the key was overwritten faster than its
	// bytes could be fetched, several times in a row. The item is intact.
	ErrBusy = errors.New("key is being overwritten too fast to be read")
)

// Sentinel errors of state transfer.
var (
	// ErrSnapshotOpen is returned by IndexSnapshot while an earlier one is open. Close that first,
	// or retry later.
	ErrSnapshotOpen = errors.New("an index snapshot is already open")
	// ErrSnapshotDone is returned by WriteTo when the IndexSnapshot was closed or already written.
	// Take a new one.
	ErrSnapshotDone = errors.New("index snapshot is closed or already written")
	// ErrCorrupt is returned by Install and Import for bytes that WriteTo and
	// Export did not write, or that changed in transit. They must be sent again.
	ErrCorrupt = errors.New("corrupt stream")
)

// maxReads limits how often Get fetches bytes that turn out not to match the version that is in the
// index by then.
const maxReads = 64

// Options configure a Replica.
type Options struct {
	// Backend stores the bytes. Its owner closes it, after the replica's last use.
	Backend kvadapter.Backend
	// MemoryLimit is the threshold of Over, in bytes, for the index plus the memory used by a
	// [kvadapter.Memory]; 0 is no limit.
	MemoryLimit int64
	// Gen is the generation of the cluster's data, part of every stamp. Bytes of
	// another generation count as lost.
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
	// Shares is the number of replicas that share the write-behind memory budget; 0 means 1.
	Shares int
	// Start is the origin of the times passed to Merge; zero means now.
	Start time.Time
}

// Replica is one controller's copy of a shard. Its methods may be called concurrently.
type Replica struct {
	backend kvadapter.Backend
	memory  kvadapter.Records   // of a backend in this process; else nil
	hot     atomic.Pointer[hot] // nil for none
	limit   atomic.Int64
	gen     uint32
	seed    uint64
	tombs   bool // Options.Tombstones
	durable durable
	keeping keeping
	bounded kvadapter.Bounded  // backend, if it is one; else nil
	queue   *writebehind.Queue // of a backend outside this process; else it stays empty
	held    atomic.Bool        // see HoldBytes

	// start and began are the same instant, so that the clock below is monotonic.
	start time.Time
	began int64

	floor        atomic.Uint64        // entries up to this version are flushed
	index        atomic.Int64         // size of the index in bytes
	items        atomic.Int64         // entries that have bytes
	bare         atomic.Int64         // entries that have none
	expiring     atomic.Int64         // items with an expiry
	snapshotOpen atomic.Bool          // an IndexSnapshot is open
	save         atomic.Pointer[Save] // the open one, or nil

	collected  atomic.Uint64 // GC horizon: a version up to it that has no entry was deleted
	freed      atomic.Uint64 // the last time passed to Free, as an entry's time
	expiryTime atomic.Uint64 // set by SetTime; 0 if unset

	watches atomic.Pointer[[]*Watch] // nil without watchers
	awaited awaited                  // with Options.Tombstones and a backend in this process

	swapping sync.Mutex // held by Swap

	rules rules // of flushed prefixes

	sweep      pass // of Dead and Free
	victimScan pass // of Victim, where live items are rare
	collect    struct {
		pass
		horizon attune.Version // of this pass
	}

	segs [segments]segment
}

// Open returns an empty Replica over o.Backend. It starts nothing.
func Open(o Options) *Replica {
	r := &Replica{
		backend: o.Backend, gen: o.Gen, seed: o.Seed, tombs: o.Tombstones,
		start: o.Start,
	}
	if r.start.IsZero() {
		r.start = time.Now()
	}
	r.began = max(r.start.UnixMilli(), epoch)
	if m, ok := o.Backend.(kvadapter.Memory); ok {
		r.memory = m.Attach(r, r.gen)
	}
	r.Resize(o.MemoryLimit, o.HotCache)
	r.rules.secret, r.rules.added = r.Hash([]byte("flushed prefix"))[0], make(chan struct{}, 1)
	r.durable.init(o.Backend)
	r.keeping.init(o.Backend)
	r.bounded, _ = o.Backend.(kvadapter.Bounded)
	r.queue = writebehind.New(writebehind.Options{Backend: o.Backend, Shares: o.Shares, Sending: r.sending, Sent: r.sent, Needs: r.needs})
	total := int64(unsafe.Sizeof(*r))
	for i := range r.segs {
		s := &r.segs[i]
		s.table = newTable(0)
		s.counted = s.memory()
		total += s.counted
	}
	r.index.Store(total)
	return r
}

// Hash returns the hash that identifies a key in this shard.
func (r *Replica) Hash(text []byte) attune.KeyHash {
	h := xxh3.Hash128Seed(text, r.seed)
	return attune.KeyHash{h.Hi, h.Lo}
}

// Seed returns the seed of the hash.
func (r *Replica) Seed() uint64 { return r.seed }

// segment selects a segment by the top byte of the hash's first word; its table uses the second
// word.
func (r *Replica) segment(h attune.KeyHash) *segment { return &r.segs[h[0]>>56] }

// now is this replica's own clock, for recency and statistics: an entry's time.
// Responses to clients never depend on it.
func (r *Replica) now() uint64 {
	return r.after(time.Since(r.start))
}

func (r *Replica) after(d time.Duration) uint64 { return since(r.began + d.Milliseconds()) }

// SetTime sets the current time, in unix milliseconds, if items expire by a clock other than this
// machine's. Without it an expired item would count as evicted.
func (r *Replica) SetTime(now int64) { r.expiryTime.Store(since(now)) }

// expired reports whether e has expired, for statistics: at the time of SetTime, or else at now.
func (r *Replica) expired(e *entry, now uint64) bool {
	if set := r.expiryTime.Load(); set != 0 {
		now = set
	}
	return e.expired(now)
}

// lookup finds a key's entry, unless it is a tombstone or was flushed.
func (r *Replica) lookup(s *segment, h attune.KeyHash) *entry {
	return r.visible(s, &attune.Key{Hash: h})
}

// visible is lookup for clients: if the key has its text, a flush of its prefix counts, too.
func (r *Replica) visible(s *segment, key *attune.Key) *entry {
	e, _ := s.find(key.Hash)
	switch {
	case e == nil || e.isTombstone():
		return nil
	case uint64(e.version) <= r.floor.Load() || r.hidden(e, key.Text):
		s.flushed++
		return nil
	}
	return e
}

func (r *Replica) bump(e *entry) {
	e.use(r.now())
	e.meta |= metaFetched
}

// Peek returns the indexed metadata of a key, without its Value, or the zero Item if it is absent.
// The item may be expired. With bump the item counts as read; the returned Item has the state
// before that.
func (r *Replica) Peek(key attune.Key, bump bool) attune.Item {
	s := r.segment(key.Hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	e := r.visible(s, &key)
	if e == nil {
		return attune.Item{}
	}
	it := e.item()
	if bump {
		r.bump(e)
	}
	return it
}

// Get is Peek with the Value. One shorter than [kvadapter.Large] is appended to
// buf[:0], growing it if it must; a larger one is shared and must not be
// modified. An absent key is the zero Item and no error. Errors: [ErrGone], and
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

// Load is Get of an [Replica.Immediate] replica, for callers that read many keys and the clock once.
// It fills in a zero Item, which counts as read at the time used, unless that is zero.
func (r *Replica) Load(key *attune.Key, buf []byte, used time.Time, it *attune.Item) error {
	s := r.segment(key.Hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	e := r.visible(s, key)
	if e == nil {
		return nil
	}
	if e.bare() {
		*it = e.item()
		it.Value = []byte{}
		return nil
	}
	e.fill(it)
	if !used.IsZero() {
		e.use(r.after(used.Sub(r.start)))
		e.meta |= metaFetched
	}
	h := *s.handle(e)
	if h == 0 {
		s.lost(false)
		return ErrGone
	}
	rec := r.memory.Read(h, buf)
	if !r.wrote(it, &rec) {
		s.lost(true)
		return ErrGone
	}
	it.Value = notNil(rec.Value)
	return nil
}

// Got is the result of reading a key from an external backend, for the version that was in the
// index when the read began.
type Got = writebehind.Got

// TryGet is Get without waiting for an external backend. ok reports that the result is final: the
// key is absent; its bytes are in the write-behind queue, the hot cache or got; or got shows that
// they are lost, or has the error of reading them. A Value is shared and must not be modified. If
// not ok, the item does not count as read yet. The caller fetches the bytes and calls TryGet again
// with the result, which is then final unless the key was written meanwhile.
//
// A fetch thus supplies only bytes. The index selects the version at the time of the response, so
// reads that are answered in order observe writes in order.
func (r *Replica) TryGet(key attune.Key, got *Got, bump bool) (it attune.Item, ok bool, err error) {
	s := r.segment(key.Hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	e := r.visible(s, &key)
	if e == nil {
		return attune.Item{}, true, nil
	}
	it = e.item()
	switch it.Value = r.queue.Value(key.Hash, it.Stored); {
	case e.bare(), r.forgotten(e):
		it.Value, it.Size, it.Expires = []byte{}, 0, 1 // see entry.item
	case it.Value != nil:
	case r.isHot(&it, key.Hash):
		s.hotHits++
		if bump {
			r.used(key, e)
		}
	case got.Stored != 0 && got.Err == nil && r.wrote(&it, &got.Record):
		it.Value = notNil(got.Record.Value)
		s.hotMisses++
		if h := r.hot.Load(); bump && (it.Fetched || h.hasRoom()) {
			h.add(key.Hash, got.Record)
		}
	case got.Stored != it.Stored:
		return it, false, nil
	case got.Err != nil && !errors.Is(got.Err, kvadapter.ErrNotFound):
		return it, true, got.Err
	default:
		s.lost(got.Err == nil)
		err = ErrGone
	}
	if bump {
		r.bump(e)
	}
	return it, true, err
}

// isHot sets it's Value if it is in the hot cache.
func (r *Replica) isHot(it *attune.Item, h attune.KeyHash) bool {
	rec, ok := r.hot.Load().get(h)
	if ok = ok && r.wrote(it, &rec); ok {
		it.Value = notNil(rec.Value)
	}
	return ok
}

// Lacks reports whether the bytes of a key must be fetched before it can be read,
// and records their version and size in got.
func (r *Replica) Lacks(key attune.Key, got *Got) bool {
	s := r.segment(key.Hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	e := r.visible(s, &key)
	if e == nil || e.bare() || r.forgotten(e) {
		return false
	}
	it := e.item()
	if r.queue.Value(key.Hash, it.Stored) != nil || r.isHot(&it, key.Hash) {
		return false
	}
	*got = Got{Stored: it.Stored, Size: it.Size}
	return true
}

// PrefetchSteps is the number of steps of Prefetch.
const PrefetchSteps = 3

// Prefetch loads the memory that a lookup of key will touch into the CPU cache: the table in step
// 0, then the entry, then the record. Each step reads the memory of the previous one, so a caller
// runs a step for many keys before it runs the next.
func (r *Replica) Prefetch(key attune.KeyHash, step int) {
	s := r.segment(key)
	s.mu.Lock()
	if step == 0 {
		prefetch.Line(unsafe.Pointer(&s.table[s.table.home(key[1])]))
	} else {
		for i := range s.table.candidates(key[1]) {
			if e := s.at(i); step == 1 {
				prefetch.Line(unsafe.Pointer(e))
			} else if e.record != 0 {
				r.memory.Prefetch(e.record)
			}
			break
		}
	}
	s.mu.Unlock()
}

func (r *Replica) stamp(it *attune.Item) kvadapter.Stamp {
	return kvadapter.Stamp{Gen: r.gen, Version: it.Stored}
}

// wrote reports whether rec holds the stored version of the item. The size is compared because
// another program that appends to an item in a shared backend leaves the stamp unchanged.
func (r *Replica) wrote(it *attune.Item, rec *kvadapter.Record) bool {
	return rec.Stamp == r.stamp(it) && len(rec.Value) == it.Size
}

// notNil marks an empty value as found.
func notNil(v []byte) []byte {
	if v == nil {
		return []byte{}
	}
	return v
}

// Queue is the write-behind queue of the backend, which is empty if that is in this process.
func (r *Replica) Queue() *writebehind.Queue { return r.queue }

// Immediate reports whether the backend is in this process: then AwaitStored never
// waits, and Get never fails because a server is unavailable.
func (r *Replica) Immediate() bool { return r.memory != nil }
