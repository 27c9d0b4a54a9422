package pebble

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/diskspace"
	"github.com/attunekv/attune/internal/resource/limits"
	"github.com/attunekv/attune/kvadapter/internal/base"
)

const (
	// pebbleMemTable is the size of a memtable in bytes, and pebbleMemTables how many may wait to
	// be flushed.
	pebbleMemTable  = 16 << 20
	pebbleMemTables = 4
	// MemTableBytes is the most memory that the memtables of one store take, or those of up to 16 shards.
	MemTableBytes = pebbleMemTables * pebbleMemTable
	// pebbleMinMemory is the minimum size of the cache, and of a shard's memtable, in bytes.
	pebbleMinMemory = 1 << 20
	// pebbleMaxOpenFiles is how many files a store keeps open at most. Pebble does not go below 64.
	pebbleMaxOpenFiles = 1000
	// pebbleBloomBits is the bits per record of the Bloom filters.
	pebbleBloomBits = 10
	// pebbleScanBatch is how many records Scan reads per iterator, because an open iterator keeps files from being
	// deleted.
	pebbleScanBatch = 1024
	// pebbleFiles is the format that files are irreversibly upgraded to at the start. One release of attune first
	// ships a Pebble that can read a newer format, and only the next release raises this constant. So a downgrade
	// by one release always works.
	pebbleFiles = pebble.FormatValueSeparation
	// pebbleCloseTimeout is how long Close waits for the disk.
	pebbleCloseTimeout = 10 * time.Second
	// asidePrefix begins the name of a directory to which a damaged store was moved.
	asidePrefix = "corrupt-"
)

// Store keeps records in the files of a directory, with Pebble, a log
// structured merge tree.
//
// It has no write-ahead log: every engine with a data directory keeps a record in its own log until
// Sync has flushed it here. Close flushes, too.
//
// The Pebble key of a record is the hash of its key, so Delete and Load need no text. Full disks and damaged files
// are handled in events.go.
type Store struct {
	dir    string
	fs     vfs.FS
	lock   *pebble.Lock // nil if Pebble made the directory
	db     *pebble.DB
	log    *zap.Logger
	shared *Shared // may be nil

	// Below the reserve the controller rejects the writes of clients. diskSpace allows a quarter less, so that
	// the values which were acknowledged by then are stored.
	reserve   int64
	diskSpace *diskspace.Watch
	unflushed atomic.Bool // set by writes; cleared when Wasteful flushes
	peak      int64       // the most bytes that the records have needed since the last Compact

	bound pebbleBound

	sealing sync.Mutex // guards sealed and its file
	sealed  seal

	using  sync.RWMutex // held for reading during a read of db; guards closed
	closed bool

	repairing sync.RWMutex // writes hold it for reading
	// swapping is held while a damaged file is replaced. For a moment Pebble then has neither the old nor the new
	// file, so a read that misses is repeated under this lock.
	swapping   sync.RWMutex
	closing    chan struct{} // closed when Close begins
	damages    chan damage
	blocks     damagedBlocks
	repairDone chan struct{} // closed when repair has returned
	corrupt    atomic.Int64  // times that corruption was detected
	dropped    atomic.Int64  // damaged ranges dropped
	aside      atomic.Int64  // rebuilds of all files
	waits      atomic.Int64  // times that writes had to wait for compaction
	waited     atomic.Int64  // total time that writes have waited, nanoseconds
	waitBegan  atomic.Int64  // start of the last write stall, unix nanoseconds
}

// OpenFiles returns how many files the stores of one backend keep open together, in a process that
// may have limit descriptors.
func OpenFiles(limit int) int { return limit / 8 }

// pebbleOptions are a parsed URL and its file system.
type pebbleOptions struct {
	URL
	fs vfs.FS // tests substitute other file systems
}

// Options are the settings of a store that its URL does not have.
type Options struct {
	Log    *zap.Logger
	Disk   *diskspace.Watch // may be nil
	Shared *Shared          // nil gives the store a cache of its own

	// ShardDir, if it is set, is the directory of a shard inside that of the URL. The store then needs Shared, and
	// divides memory and size by Shards, the approximate number of shards on the controller.
	ShardDir string
	Shards   int
}

// Shared is what the stores of one URL have in common.
type Shared struct {
	cache       *pebble.Cache
	compactions compactionSlots // only for the stores of shards
}

// NewShared makes the cache that the URL asks for.
func NewShared(u URL) *Shared { return &Shared{cache: pebble.NewCache(u.cacheSize())} }

// Close releases the cache. Call it after all stores are closed.
func (s *Shared) Close() {
	if s.cache != nil {
		s.cache.Unref()
		s.cache = nil
	}
}

// Open opens or creates the store of a URL.
func Open(u URL, o Options) (*Store, error) {
	u.shared, u.disk = o.Shared, o.Disk
	if o.ShardDir != "" {
		u.dir, u.shares = filepath.Join(u.Dir(), o.ShardDir, StoreDir), int64(o.Shards)
		u.compactions = &o.Shared.compactions
	}
	return openPebble(pebbleOptions{u, vfs.Default}, o.Log)
}

// Shared returns [Options.Shared]. The statistics of the cache are those of all stores that share it.
func (s *Store) Shared() *Shared { return s.shared }

// openPebble opens or creates the directory. If it is corrupt, it is moved to corrupt-TIME beside
// it, and rebuilt from all readable records.
func openPebble(o pebbleOptions, log *zap.Logger) (*Store, error) {
	if _, err := installRebuilt(o); err != nil { // completes an interrupted rebuild
		return nil, err
	}
	s, err := startPebble(o, log)
	switch {
	case errors.Is(err, os.ErrPermission):
		return nil, fmt.Errorf("%w: this process must be allowed to read and write the directory and all files in it", err)
	case err != nil && (errors.Is(err, syscall.EAGAIN) || strings.Contains(err.Error(), "lock held")):
		return nil, fmt.Errorf("%w: in use by another process: stop that, or give this one another directory", err)
	case err == nil, !pebble.IsCorruptionError(err) && !errors.Is(err, os.ErrNotExist) && !errors.Is(err, errSeal):
		return s, err
	}
	log.Error("backend files are damaged; recovering the values that they still have", zap.String("dir", o.dir), zap.Error(err))
	if err := rebuild(o, log); err != nil {
		return nil, err
	}
	s, err = startPebble(o, log)
	if err != nil {
		return nil, err
	}
	s.aside.Add(1)
	return s, nil
}

// setAside renames the store's directory to corrupt-TIME, and removes earlier such directories: one is enough for
// inspection, and each may be large.
func setAside(o pebbleOptions) (to string, err error) {
	parent := filepath.Dir(o.dir)
	names, err := o.fs.List(parent)
	if err != nil {
		return "", err
	}
	for _, name := range names {
		if strings.HasPrefix(name, asidePrefix) {
			if err := o.fs.RemoveAll(filepath.Join(parent, name)); err != nil {
				return "", err
			}
		}
	}
	to = filepath.Join(parent, asidePrefix+time.Now().UTC().Format("20060102T150405.000000000"))
	return to, o.fs.Rename(o.dir, to)
}

// startPebble opens the store and starts its background goroutines. Unlike openPebble, it does not rebuild a
// damaged store.
func startPebble(o pebbleOptions, log *zap.Logger) (*Store, error) {
	s := &Store{
		dir: o.dir, log: log.Named("pebble"), reserve: o.reserve, shared: o.shared,
		diskSpace: o.disk.WithReserve(diskspace.Reserved{Dir: o.dir, Reserve: uint64(max(o.reserve/4*3, pebbleReserve))}),
		closing:   make(chan struct{}), damages: make(chan damage, 1), repairDone: make(chan struct{}),
	}
	s.blocks.FS = &watchedFS{o.fs, o.disk, o.dir, s.untilSpace}
	opts := &pebble.Options{
		FS:                 &s.blocks,
		FormatMajorVersion: pebbleFiles,
		DisableWAL:         true,
		CacheSize:          o.cacheSize(),
		MaxOpenFiles:       min(OpenFiles(limits.OpenFiles())/int(max(o.shares, 1)), pebbleMaxOpenFiles),
		// A missing or truncated file loses only its own records, like any damaged file.
		DisableConsistencyCheck: true,
		Logger:                  pebbleLogger{s},
		EventListener:           s.events(),
		MemTableSize:            uint64(max(pebbleMemTable/max(o.shares, 1), pebbleMinMemory)),
		// Reads of many files are better than writes that wait for compaction: the
		// filters keep them cheap.
		MemTableStopWritesThreshold: pebbleMemTables,
		L0CompactionThreshold:       2,
		L0StopWritesThreshold:       64,
		CompactionConcurrencyRange:  func() (int, int) { return 1, maxCompactions() },
	}
	if o.shared != nil {
		opts.Cache = o.shared.cache
	}
	if o.compactions != nil {
		opts.Experimental.CompactionScheduler = &storeScheduler{slots: o.compactions}
	}
	for i := range opts.Levels {
		opts.Levels[i].FilterPolicy = bloom.FilterPolicy(pebbleBloomBits)
	}
	if o.size > 0 {
		expected := o.size / max(o.shares, 1)
		scaleOptions(opts, expected)
		s.bound.whole, s.bound.segment, s.bound.wake = o.size, segmentFor(expected), make(chan struct{}, 1)
		s.SetShare(1)
	}
	s.fs = opts.FS
	var err error
	s.lock, err = checkSeal(o.fs, o.dir)
	if err == nil {
		opts.Lock = s.lock
		s.db, err = pebble.Open(o.dir, opts)
	}
	if err != nil {
		if o.compactions != nil {
			opts.Experimental.CompactionScheduler.Unregister() // Pebble may have failed after it registered
		}
		s.diskSpace.Close()
		return nil, errors.Join(err, s.unlock())
	}
	s.peak = int64(s.db.Metrics().Total().TablesSize)
	go s.repair()
	if o.size > 0 {
		s.bound.running.Go(s.keepSize)
	}
	if err := s.sealFiles(); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// unlock unlocks the directory, if s holds the lock and not Pebble.
func (s *Store) unlock() error {
	if s.lock == nil {
		return nil
	}
	return s.lock.Close()
}

var errPebbleClosed = fmt.Errorf("%w: the backend is closed", base.ErrUnavailable)

// lockForRead locks s.using for reading and returns true, unless the backend is closed. A shard may move away while
// an operator reads it, and Pebble panics at a read after Close.
func (s *Store) lockForRead() bool {
	s.using.RLock()
	if s.closed {
		s.using.RUnlock()
		return false
	}
	return true
}

// Get implements Backend. It allocates only if buf is too short.
func (s *Store) Get(ctx context.Context, key attune.Key, buf []byte) (base.Record, error) {
	if ctx.Err() != nil {
		return base.Record{}, context.Cause(ctx)
	}
	_, rec, err := s.read(key, buf, false)
	return rec, err
}

// Load implements Loader. It allocates only if buf is too short.
func (s *Store) Load(h attune.KeyHash, buf []byte) (text []byte, rec base.Record, ok bool) {
	text, rec, err := s.read(attune.Key{Hash: h}, buf, true)
	return text, rec, err == nil
}

// read looks up a record. It appends the key's text to buf[:0] if withText is set, and then the value unless that
// is Large.
func (s *Store) read(key attune.Key, buf []byte, withText bool) (text []byte, rec base.Record, err error) {
	if !s.lockForRead() {
		return buf[:0], base.Record{}, errPebbleClosed
	}
	defer s.using.RUnlock()
	name := pebbleKey(key.Hash)
	raw, closer, err := s.db.Get(name[:])
	if errors.Is(err, pebble.ErrNotFound) {
		s.swapping.RLock()
		raw, closer, err = s.db.Get(name[:])
		s.swapping.RUnlock()
	}
	if err != nil {
		return buf[:0], base.Record{}, s.classify(err)
	}
	defer closer.Close()
	stamp, was, value, ok := decodePebble(raw)
	if !ok || (key.Text != nil && string(key.Text) != string(was)) {
		return buf[:0], base.Record{}, base.ErrNotFound
	}
	text = buf[:0]
	if withText {
		text = append(text, was...)
	}
	rec = base.Record{Stamp: stamp}
	if len(value) >= base.Large {
		rec.Value = append(make([]byte, 0, len(value)), value...)
		return text, rec, nil
	}
	n := len(text)
	text = append(text, value...)
	rec.Value = text[n:]
	if rec.Value == nil {
		rec.Value = []byte{}
	}
	return text[:n], rec, nil
}

// classify maps a read error. Corruption is ErrNotFound.
func (s *Store) classify(err error) error {
	if errors.Is(err, pebble.ErrNotFound) || pebble.IsCorruptionError(err) {
		return base.ErrNotFound
	}
	return fmt.Errorf("%w: %s cannot be read: %w", base.ErrUnavailable, s.dir, err)
}

// Put implements Backend. It blocks during a write stall, even if ctx ends.
func (s *Store) Put(ctx context.Context, key attune.Key, rec base.Record) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if n := len(key.Text); n < 1 || n > base.MaxKey {
		return fmt.Errorf("%w: key of %d bytes, not 1 to %d", base.ErrTooLarge, n, base.MaxKey)
	}
	if err := s.diskSpace.Err(); err != nil {
		if _, has, missing := s.read(key, nil, false); missing == nil && has.Stamp == rec.Stamp {
			return nil // after a restart, the engine's log repeats records
		}
		return fmt.Errorf("%w: %w", base.ErrFull, err)
	}
	if err := s.awaitSize(ctx, int64(pebbleOverhead+len(key.Text)+len(rec.Value))); err != nil {
		return err
	}
	b := s.db.NewBatchWithSize(pebbleHead + len(key.Text) + len(rec.Value) + 64)
	defer b.Close()
	op := b.SetDeferred(16, pebbleHead+len(key.Text)+len(rec.Value))
	name := pebbleKey(key.Hash)
	copy(op.Key, name[:])
	encodePebble(op.Value, rec, key.Text)
	if err := op.Finish(); err != nil {
		return err
	}
	return s.apply(b)
}

// Delete implements Backend. It needs only the key's hash.
func (s *Store) Delete(ctx context.Context, key attune.Key) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	b := s.db.NewBatch()
	defer b.Close()
	name := pebbleKey(key.Hash)
	if err := b.Delete(name[:], nil); err != nil {
		return err
	}
	return s.apply(b)
}

func (s *Store) apply(b *pebble.Batch) error {
	s.repairing.RLock()
	defer s.repairing.RUnlock()
	if err := b.Commit(pebble.NoSync); err != nil {
		return fmt.Errorf("%w: %s cannot be written: %w", base.ErrUnavailable, s.dir, err)
	}
	s.unflushed.Store(true)
	return nil
}

// Sync implements Syncer: it flushes the memtables.
func (s *Store) Sync(ctx context.Context) error {
	written, err := s.db.AsyncFlush()
	if err != nil {
		return fmt.Errorf("%w: %s cannot be written: %w", base.ErrUnavailable, s.dir, err)
	}
	select {
	case <-written:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if err := s.sealFiles(); err != nil {
		return fmt.Errorf("%w: %s cannot be written: %w", base.ErrUnavailable, s.dir, err)
	}
	return nil
}

// Scan implements Scanner, in the order of hashes. fn may call the store.
func (s *Store) Scan(ctx context.Context, fn func(key []byte, stamp base.Stamp, size int) bool) error {
	type entry struct {
		end   int // offset in text at which the key ends
		stamp base.Stamp
		size  int
	}
	var (
		entries []entry
		text    []byte
		from    []byte
	)
	for more := true; more; {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		entries, text, more = entries[:0], text[:0], false
		if !s.lockForRead() {
			return errPebbleClosed
		}
		it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: from})
		if err != nil {
			s.using.RUnlock()
			return s.classify(err)
		}
		for ok := it.First(); ok; ok = it.Next() {
			more = len(entries) == pebbleScanBatch
			if more {
				from = append(from[:0], it.Key()...)
				break
			}
			var raw []byte
			raw, err = it.ValueAndErr()
			if err != nil {
				break
			}
			if stamp, key, value, ok := decodePebble(raw); ok {
				text = append(text, key...)
				entries = append(entries, entry{len(text), stamp, len(value)})
			}
		}
		err = errors.Join(err, it.Close())
		s.using.RUnlock()
		if err != nil {
			return fmt.Errorf("%w: %s cannot be read: %w", base.ErrUnavailable, s.dir, err)
		}
		start := 0
		for _, e := range entries {
			if !fn(text[start:e.end:e.end], e.stamp, e.size) {
				return nil
			}
			start = e.end
		}
	}
	return nil
}

// Stats implements Statter.
func (s *Store) Stats() []base.Stat {
	if !s.lockForRead() {
		return nil
	}
	defer s.using.RUnlock()
	m := s.db.Metrics()
	return []base.Stat{
		{Name: "disk_bytes", Value: int64(m.DiskSpaceUsage())},
		{Name: "memtable_bytes", Value: int64(m.MemTable.Size)},
		{Name: "cache_bytes", Value: m.BlockCache.Size},
		{Name: "cache_hits", Value: m.BlockCache.Hits},
		{Name: "cache_misses", Value: m.BlockCache.Misses},
		{Name: "files_per_read", Value: int64(m.ReadAmp())},
		{Name: "compactions", Value: m.Compact.Count},
		{Name: "compaction_debt_bytes", Value: int64(m.Compact.EstimatedDebt)},
		{Name: "write_waits", Value: s.waits.Load()},
		{Name: "write_waits_ms", Value: s.waited.Load() / int64(time.Millisecond)},
		{Name: "damages_met", Value: s.corrupt.Load()},
		{Name: "damaged_files_dropped", Value: s.dropped.Load()},
		{Name: "damaged_stores_set_aside", Value: s.aside.Load()},
	}
}

// Damages implements SelfRepairer.
func (s *Store) Damages() int64 { return s.dropped.Load() + s.aside.Load() }

// Close implements Backend. It flushes the memtables if the disk has space.
func (s *Store) Close() error {
	close(s.closing)
	<-s.repairDone
	s.bound.running.Wait()
	err := s.diskSpace.Err()
	if err == nil {
		ctx, cancel := context.WithTimeout(context.Background(), pebbleCloseTimeout)
		defer cancel()
		err = s.Sync(ctx)
	}
	s.diskSpace.Close()
	s.using.Lock()
	defer s.using.Unlock()
	s.closed = true
	return errors.Join(err, s.db.Close(), s.unlock())
}
