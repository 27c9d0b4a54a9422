package values

import (
	"sync/atomic"
	"time"

	"github.com/maypok86/otter/v2"
	"github.com/maypok86/otter/v2/stats"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
)

const (
	// hotOverhead is the memory of a cache entry without its value, in bytes: 160 as measured, and the slack that the
	// garbage collector needs for small objects with pointers.
	hotOverhead = 240
	// One value may take at most 1/hotShare of the cache.
	hotShare = 64
	// hotShrinkStep is how many bytes a resize evicts at a time. The cache holds a lock meanwhile, which writes need.
	hotShrinkStep = 1 << 20
)

// Hot caches frequently read values of an external backend. The index names the current version, and bytes with
// another stamp are a miss. So nothing needs to be invalidated, and the cache is as coherent as the index.
//
// Until the first eviction every value that is written or read is cached. Later, a value is a
// candidate when it is read for the second time since it was written, and the cache's policy
// decides; a write replaces the cached value of its key. The cache does its work in the calling
// goroutine, has none of its own, and needs no Close.
type Hot struct {
	cache   *otter.Cache[attune.KeyHash, kvadapter.Record]
	most    atomic.Int64 // size of the largest value that is cached, in bytes
	evicted evictions
}

// evictions records only the cache's evictions.
type evictions struct {
	stats.NoopRecorder
	n      atomic.Int64
	full   atomic.Bool   // a value was evicted since the last resize
	fullAt atomic.Uint64 // when full was set, as an [index.Time]
}

// RecordEviction implements stats.Recorder.
func (e *evictions) RecordEviction(uint32) {
	e.n.Add(1)
	if !e.full.Load() {
		e.fullAt.Store(index.Time(time.Now().UnixMilli()))
		e.full.Store(true)
	}
}

// newHot returns a cache of the given size in bytes, or nil for 0.
func newHot(bytes int64) *Hot {
	if bytes <= 0 {
		return nil
	}
	h := new(Hot)
	h.most.Store(bytes / hotShare)
	h.cache = otter.Must(&otter.Options[attune.KeyHash, kvadapter.Record]{
		MaximumWeight: uint64(bytes),
		Weigher:       weightOf,
		Executor:      func(task func()) { task() },
		StatsRecorder: &h.evicted,
	})
	return h
}

// weightOf returns the memory of a cached record. The heap rounds a small value up to its capacity, and a large one to
// pages.
func weightOf(_ attune.KeyHash, rec kvadapter.Record) uint32 {
	const heapPage = 8 << 10
	size := cap(rec.Value)
	if size >= kvadapter.Large {
		size = (size + heapPage - 1) / heapPage * heapPage
	}
	return uint32(size + hotOverhead)
}

// resize changes the capacity; cached values stay if they fit.
func (h *Hot) resize(bytes int64) {
	h.most.Store(bytes / hotShare)
	h.evicted.full.Store(false)
	for size := h.Size() - hotShrinkStep; size > bytes; size -= hotShrinkStep {
		h.cache.SetMaximum(uint64(size))
	}
	h.cache.SetMaximum(uint64(bytes))
}

// Get returns a key's cached record, of any version.
func (h *Hot) Get(key attune.KeyHash) (kvadapter.Record, bool) {
	if h == nil {
		return kvadapter.Record{}, false
	}
	return h.cache.GetIfPresent(key)
}

// Add offers a record to the cache. A Value shorter than [kvadapter.Large] is
// copied, as it may be part of something larger.
func (h *Hot) Add(key attune.KeyHash, rec kvadapter.Record) {
	if h == nil || int64(len(rec.Value)) > h.most.Load() {
		return
	}
	if len(rec.Value) < kvadapter.Large {
		rec.Value = append([]byte{}, rec.Value...)
	}
	h.cache.Set(key, rec)
}

// HasCapacity reports whether nothing was evicted since the last resize.
func (h *Hot) HasCapacity() bool { return h != nil && !h.evicted.full.Load() }

// isCold reports whether the value of e is unlikely to be cached: no client has read it, and it was written after the
// cache had stopped taking all values. That spares the lookup of most items that are evicted.
func (h *Hot) isCold(e *index.Entry) bool {
	return h != nil && !e.Fetched() && index.TimeOf(e.Version()) > h.evicted.fullAt.Load()
}

// replace caches rec, whose Value is never modified, if the key is cached already or there is
// space.
func (h *Hot) replace(key attune.KeyHash, rec kvadapter.Record) {
	if h == nil {
		return
	}
	if int64(len(rec.Value)) > h.most.Load() {
		h.Drop(key)
		return
	}
	if h.HasCapacity() {
		h.cache.Set(key, rec)
		return
	}
	h.cache.ComputeIfPresent(key, func(kvadapter.Record) (kvadapter.Record, otter.ComputeOp) {
		return rec, otter.WriteOp
	})
}

// Drop removes a key's record. That only frees memory: the index decides whether bytes are valid.
func (h *Hot) Drop(key attune.KeyHash) {
	if h != nil {
		h.cache.Invalidate(key)
	}
}

// Size returns the memory of the cache, in bytes.
func (h *Hot) Size() int64 {
	if h == nil {
		return 0
	}
	return int64(h.cache.WeightedSize())
}

// Evictions is the number of evicted values.
func (h *Hot) Evictions() int64 {
	if h == nil {
		return 0
	}
	return h.evicted.n.Load()
}

// Load sets the Value of an item of x, and reports whether the cache has that version.
func (h *Hot) Load(x *index.Index, it *attune.Item, key attune.KeyHash) bool {
	rec, ok := h.Get(key)
	ok = ok && x.MatchesItem(it, &rec)
	if ok {
		it.Value = notNil(rec.Value)
	}
	return ok
}
