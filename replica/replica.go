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
	// ErrGone is returned by Get when the index has the item and the backend
	// does not have its bytes. The engine removes exactly the version in the
	// Item that came with the error, and the read is a miss.
	ErrGone = errors.New("bytes lost by the backend")
	// ErrBusy is returned by Get when the key was overwritten faster than its
	// bytes could be fetched, several times in a row. Nothing is wrong with it.
	ErrBusy = errors.New("key is being overwritten too fast to be read")
)

// Sentinel errors of what goes from replica to replica.
var (
	// ErrCutting is returned by Cut while an earlier Cut is open. Close that
	// first, or try again later.
	ErrCutting = errors.New("a cut of the index is open already")
	// ErrCutDone is returned by WriteTo when the Cut was closed, or written
	// before. A new Cut can be.
	ErrCutDone = errors.New("cut of the index is closed or was written already")
	// ErrCorrupt is returned by Install and Import for bytes that WriteTo and
	// Export did not write, or that changed on the way. They must be sent again.
	ErrCorrupt = errors.New("corrupt stream")
)

// maxReads is how many times Get fetches bytes that turn out to be of another
// version than the index names by then.
const maxReads = 64

// Options say what a Replica is made of.
type Options struct {
	// Backend keeps the bytes. Its owner closes it, after the replica's last use.
	Backend kvadapter.Backend
	// MemoryLimit is what Over compares with: the bytes of the index plus what a
	// [kvadapter.Memory] uses; 0 is no limit.
	MemoryLimit int64
	// Gen is the generation of the cluster's data, part of every stamp. Bytes of
	// another generation are as good as lost.
	Gen uint32
	// Seed keys the hash. It must be secret where strangers choose keys, and
	// equal on all nodes of a cluster.
	Seed uint64
	// HotCache is how many bytes of memory keep values that are read often, where
	// the backend is not in this process. They do not count against MemoryLimit; 0
	// keeps none.
	HotCache int64
	// Tombstones keeps entries of the dead until Collect drops them. Changes are
	// then made by Merge and MergeAll, which need it, and never by Apply.
	Tombstones bool
	// Shares is among how many replicas the memory of the write-behind queue is divided; 0 is 1.
	Shares int
	// Start is when the time that Merge is told began; zero is now.
	Start time.Time
}

// Replica is one node's copy of a shard. Its methods may be called concurrently.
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

	// start and began are one moment, so that the clock below is monotonic.
	start time.Time
	began int64

	floor    atomic.Uint64 // an entry whose version is not above it is dead
	index    atomic.Int64  // bytes the index takes
	items    atomic.Int64  // entries that have bytes
	bare     atomic.Int64  // entries that have none
	expiring atomic.Int64  // items with an expiry
	cutting  atomic.Bool   // a Cut is open
	saving   atomic.Bool   // a Save is

	collected atomic.Uint64 // the cut: what is not above it and not here is dead
	freed     atomic.Uint64 // the latest moment Free was told, an entry's time
	passed    atomic.Uint64 // what Passed told; 0 nothing

	watches atomic.Pointer[[]*Watch] // nil without watchers
	awaited awaited                  // with Options.Tombstones and a backend in this process

	swapping sync.Mutex // held by Swap

	rules rules // of flushed prefixes

	sweep   pass // of Dead and Free
	hunt    pass // of Victim, where live items are rare
	collect struct {
		pass
		cut attune.Version // that this pass is about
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
	r.sweep.pos = ^uint32(0)
	r.hunt.pos = ^uint32(0)
	return r
}

// Hash is the hash a key of this shard goes by.
func (r *Replica) Hash(text []byte) attune.KeyHash {
	h := xxh3.Hash128Seed(text, r.seed)
	return attune.KeyHash{h.Hi, h.Lo}
}

// Seed is what the hash is keyed by.
func (r *Replica) Seed() uint64 { return r.seed }

// segment of a hash: by the top of its first word; its table uses the second.
func (r *Replica) segment(h attune.KeyHash) *segment { return &r.segs[h[0]>>56] }

// now is this replica's own clock, for recency and statistics: an entry's time.
// What a client is told never depends on it.
func (r *Replica) now() uint64 {
	return r.after(time.Since(r.start))
}

func (r *Replica) after(d time.Duration) uint64 { return since(r.began + d.Milliseconds()) }

// Passed tells how late it is, in unix milliseconds, where items expire by another clock
// than this machine's: else one that has expired would count as evicted.
func (r *Replica) Passed(now int64) { r.passed.Store(since(now)) }

// expired reports whether e has expired, for statistics: by what Passed told, or at now.
func (r *Replica) expired(e *entry, now uint64) bool {
	if told := r.passed.Load(); told != 0 {
		now = told
	}
	return e.expired(now)
}

// lookup finds a key's entry, unless it is dead or a flush killed it.
func (r *Replica) lookup(s *segment, h attune.KeyHash) *entry {
	return r.visible(s, &attune.Key{Hash: h})
}

// visible is lookup for clients: if the key has its text, a flush of its prefix counts, too.
func (r *Replica) visible(s *segment, key *attune.Key) *entry {
	e, _ := s.find(key.Hash)
	switch {
	case e == nil || e.dead():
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

// Peek returns what the index knows of a key, without its Value: the zero Item
// if nothing. The item may be expired. With bump the item counts as read; the
// returned Item is as it was before.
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
		it, ok, err := r.Here(key, &got, bump)
		if ok {
			if n := len(it.Value); n > 0 && n < kvadapter.Large {
				it.Value = append(buf[:0], it.Value...) // others may have it, too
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
		s.lost(rec.Stamp.Version != 0)
		return ErrGone
	}
	it.Value = notNil(rec.Value)
	return nil
}

// Got is what a backend outside this process has of a key, for the bytes that the index named when
// it was asked.
type Got = writebehind.Got

// Here is Get for as much as can be said without waiting for a backend outside this
// process. ok says that this is the answer: key is absent, or its bytes are in the
// stage or among the hot ones, or they are what got has, or got says that they are
// lost, or why they could not be had. A Value is shared and must not be modified.
// If not ok, they must be fetched: the item does not count as read yet, and another
// Here with what was got then is the answer, unless the key was written meanwhile.
//
// So what is fetched is bytes and no more: which of them are an answer the index
// says when it is given, and reads that are answered in order see things in order.
func (r *Replica) Here(key attune.Key, got *Got, bump bool) (it attune.Item, ok bool, err error) {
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
		it.Value = []byte{}
	case it.Value != nil:
	case r.isHot(&it, key.Hash):
		s.hotHits++
		if bump {
			r.used(key, e)
		}
	case got.Stored != 0 && got.Err == nil && r.wrote(&it, &got.Record):
		it.Value = notNil(got.Record.Value)
		s.hotMisses++
		if h := r.hot.Load(); bump && (it.Fetched || h.roomy()) {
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

// isHot sets it's Value if it is among the hot ones.
func (r *Replica) isHot(it *attune.Item, h attune.KeyHash) bool {
	rec, ok := r.hot.Load().get(h)
	if ok = ok && r.wrote(it, &rec); ok {
		it.Value = notNil(rec.Value)
	}
	return ok
}

// Lacks reports whether the bytes of a key must be fetched before it can be read,
// and notes in got which.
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

// Prefetch has the processor fetch what a lookup of key will touch: the table in step 0, then the
// entry, then the record. Each step needs the memory of the one before, so a caller takes it for many
// keys before it takes the next.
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

// wrote reports whether rec is what the change that stored it wrote. The size
// is compared because another program that appends to an item in a shared backend
// leaves the stamp as it was.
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

// Immediate reports whether the backend is in this process: then Settle never
// waits, and Get never fails for want of a server.
func (r *Replica) Immediate() bool { return r.memory != nil }
