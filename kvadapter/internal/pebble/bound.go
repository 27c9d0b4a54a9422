package pebble

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/dustin/go-humanize"
	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/resource/sleep"
)

// A store with the option size keeps its files within that limit. The replica evicts items at Capacity, but their
// records stay in the tables until a compaction reaches them. So while the tables are above a soft mark, the store
// compacts one range after the other. Above a hard mark, Put waits for the compaction. Delete never waits.

const (
	// The engine's log takes up to logSegments segments, each 1/segmentShare of the size and at most
	// maxSegment bytes.
	logSegments  = 6
	segmentShare = 36
	maxSegment   = 64 << 20

	// These are percentages of the size that remains after the log. The space above hardPercent is for memtables,
	// and for the output of running compactions.
	itemsPercent = 72
	softPercent  = 82
	hardPercent  = 88

	// stateOverhead is the bytes of an item in the engine's files: its index entry is in the last state and
	// in the one being written, and the log grows as large as a state.
	stateOverhead = 3 * 60
	// DiskOverhead is what an item counts against [Store.Capacity] besides its key and value, in bytes.
	DiskOverhead = pebbleOverhead + stateOverhead

	// A table is at most 1/tableShare of the size, as a compaction writes a dozen before it deletes any.
	tableShare = 512
	leastTable = 64 << 10
	// Likewise, these divisors of the size bound a memtable, the level of flushed memtables (L0), and the base
	// level, into which all of L0 is merged.
	memTableShare  = 96
	topLevelShare  = 24
	baseLevelShare = 32
	// sizePerCompaction is the size that each concurrent compaction needs.
	sizePerCompaction = 4 << 30

	// sizePoll is how often a waiting Put measures the tables. It polls because Pebble's own compactions free
	// space, too.
	sizePoll = 5 * time.Millisecond
)

// pebbleBound is the state with which a store enforces its size limit.
type pebbleBound struct {
	whole   int64        // the URL's option size in bytes; if 0, the other fields are unused
	segment int64        // see LogSegment
	size    atomic.Int64 // the part of whole that this store has
	records atomic.Int64 // as of the last call of Wasteful
	written atomic.Int64 // bytes that were put
	// needed is the size of the tables after a whole round of compactions that freed next to nothing. The marks
	// stay above it, because writes would otherwise wait for ever for evictions that the replica has no reason to
	// make.
	needed atomic.Int64
	wanted atomic.Bool // Compact has asked for a whole round

	wake    chan struct{} // capacity 1: the tables may be above the soft mark
	running sync.WaitGroup
}

// scaleOptions makes Pebble's units of work small in relation to a size.
func scaleOptions(opts *pebble.Options, size int64) {
	_, concurrency := opts.CompactionConcurrencyRange()
	concurrency = min(concurrency, int(size/sizePerCompaction)+1)
	opts.CompactionConcurrencyRange = func() (int, int) { return 1, concurrency }

	table := max(size/tableShare/int64(concurrency), leastTable)
	for level := range opts.TargetFileSizes {
		opts.TargetFileSizes[level] = min(2<<20<<level, table)
	}
	opts.MemTableSize = min(opts.MemTableSize, uint64(max(size/memTableShare, 4*leastTable)))
	opts.L0StopWritesThreshold = int(min(max(size/topLevelShare/int64(opts.MemTableSize), 4), int64(opts.L0StopWritesThreshold)))
	opts.LBaseMaxBytes = min(size/baseLevelShare, 64<<20)
	opts.MaxManifestFileSize = table
}

// Capacity implements Bounded.
func (s *Store) Capacity() int64 { return s.bound.percent(itemsPercent) }

// Capacity returns the [Store.Capacity] of all stores of the URL together, in bytes, if each has the given
// share of its size. It is 0 if the URL has no size.
func (u URL) Capacity(share float64) int64 {
	var b pebbleBound
	b.size.Store(int64(float64(u.size) * share))
	return int64(float64(b.percent(itemsPercent)) / share)
}

// LogSegment implements Bounded.
func (s *Store) LogSegment() int64 { return s.bound.segment }

// SetShare implements Bounded.
func (s *Store) SetShare(share float64) {
	s.bound.size.Store(int64(float64(s.bound.whole) * share))
}

func segmentFor(size int64) int64 { return min(size/segmentShare, maxSegment) }

// percent returns n percent of the store's size limit without the log's part, in bytes.
func (b *pebbleBound) percent(n int64) int64 {
	size := b.size.Load()
	return (size - logSegments*segmentFor(size)) / 100 * n
}

// gap returns the distance between the soft and the hard mark, in bytes.
func (b *pebbleBound) gap() int64 { return b.percent(hardPercent - softPercent) }

// softMark is the size of the tables above which the store compacts.
func (b *pebbleBound) softMark() int64 {
	return max(b.percent(softPercent)-b.records.Load()*stateOverhead, b.needed.Load()+b.gap())
}

// measure returns the size of the tables, and lowers needed to it.
func (s *Store) measure() int64 {
	tables := int64(s.db.Metrics().Table.Local.LiveSize)
	if needed := s.bound.needed.Load(); tables < needed {
		s.bound.needed.CompareAndSwap(needed, tables)
	}
	return tables
}

// awaitSize accounts for a record of the given size, and waits if it finds the tables above the hard mark.
func (s *Store) awaitSize(ctx context.Context, bytes int64) error {
	b := &s.bound
	if b.whole == 0 {
		return nil
	}
	// Measuring takes Pebble's lock, so it is done only a few times per gap() bytes written.
	interval := min(b.gap()/8, 1<<20) + 1
	written := b.written.Add(bytes)
	if written/interval == (written-bytes)/interval || s.measure() <= b.softMark() {
		return nil
	}
	b.wakeUp()
	for s.measure() > b.softMark()+b.gap() {
		select {
		case <-time.After(sizePoll):
			s.waited.Add(int64(sizePoll))
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-s.closing:
			return errPebbleClosed
		}
	}
	return nil
}

func (b *pebbleBound) wakeUp() {
	sleep.Wake(b.wake)
}

// keepSize compacts while the tables are above the soft mark, until Close.
func (s *Store) keepSize() {
	b := &s.bound
	var from uint64 // where the next step begins: the range with the oldest garbage
	for {
		select {
		case <-b.wake:
			from = s.compactRound(from, b.wanted.Swap(false))
		case <-s.closing:
			return
		}
	}
}

// compactRound compacts ranges of hashes, beginning at the hash from, until the tables are below the soft mark. If
// whole is set, it compacts all ranges. It returns the hash at which the next round should begin.
func (s *Store) compactRound(from uint64, whole bool) uint64 {
	b := &s.bound
	before, written := s.measure(), b.written.Load()
	for _, span := range hashRanges(from, before/min(b.gap()/2+1, compactStep)+1) {
		if s.isClosing() || (s.measure() <= b.softMark() && !whole) {
			return span.from
		}
		if err := s.compactRange(context.Background(), span); err != nil {
			s.log.Warn("compaction failed; the files may exceed their size", zap.Error(err))
		}
	}
	after := s.measure()
	if after <= b.softMark() {
		return from
	}
	if freed := before + b.written.Load() - written - after; freed < b.gap()/2 {
		s.log.Warn("the items need more disk space than size allows; the files exceed it until items are evicted or deleted",
			zap.String("dir", s.dir), zap.String("size", humanize.IBytes(uint64(b.size.Load()))))
		b.needed.Store(after)
	}
	b.wakeUp()
	return from
}
