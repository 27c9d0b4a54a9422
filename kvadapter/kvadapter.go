package kvadapter

import (
	"context"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter/internal/base"
)

// Sentinel errors. A backend wraps them with details, such as the server or the file.
var (
	// ErrNotFound is returned by Get for a key that was never put, was deleted,
	// expired or was evicted, and for bytes that are not a record of this software.
	ErrNotFound = base.ErrNotFound
	// ErrUnavailable is returned when the backend did not respond, or responded with
	// an error. Whether a Put or Delete was executed is unknown.
	ErrUnavailable = base.ErrUnavailable
	// ErrTooLarge is returned by Put for a record that exceeds the backend's size limit.
	ErrTooLarge = base.ErrTooLarge
	// ErrFull is returned by Put when the backend is out of space. The previous record
	// of the key may be lost.
	ErrFull = base.ErrFull
	// ErrThisKey is returned together with ErrUnavailable if the server has answered with an error for one key, and may
	// work for others, as a proxy does.
	ErrThisKey = base.ErrThisKey
	// ErrNoStats is returned by Items, together with ErrUnavailable, for a proxy that has no statistics.
	ErrNoStats = base.ErrNoStats
)

// Backend stores the bytes of one controller. A record that it returns may be stale: the
// caller compares stamps. All methods may be called concurrently; of two concurrent Puts
// to one key either may win.
type Backend interface {
	// Get returns the record last put. A value shorter than Large is appended
	// to buf[:0], growing it if it must; a larger one may be the backend's own
	// memory. Errors: ErrNotFound, ErrUnavailable, the cause of ctx.
	Get(ctx context.Context, key attune.Key, buf []byte) (Record, error)
	// Put stores rec under key until it is deleted, replaced or evicted. It copies
	// rec.Value if that is shorter than Large, and may keep it otherwise.
	// Errors: ErrUnavailable, ErrTooLarge, ErrFull, the cause of ctx.
	Put(ctx context.Context, key attune.Key, rec Record) error
	// Delete removes the record; a key without one is no error. A backend that can find records only by the key's
	// text does nothing if key.Text is nil. Errors: ErrUnavailable, the cause of ctx.
	Delete(ctx context.Context, key attune.Key) error
	// Close releases all resources; no call may follow.
	Close() error
}

// Loader is a Backend that finds a record by the key's hash, and returns the text, too.
// It must be about as fast as a local disk.
type Loader interface {
	// Load returns the key's text and the record that were put under a hash. It places the text at the beginning of
	// buf and the value after it, and grows buf if necessary; a Value of Large or more may be the backend's own
	// memory. If there is no record, ok is false and text is empty.
	Load(h attune.KeyHash, buf []byte) (text []byte, rec Record, ok bool)
}

// Batcher is a Backend on servers, where a batch of calls is cheaper than the same calls one by one. If a server
// fails, only the calls for its keys fail.
type Batcher interface {
	// GetMulti sets recs[i] and errs[i] to what Get would return for keys[i]. large is a hint that a value of Large or more
	// is expected.
	GetMulti(ctx context.Context, keys []attune.Key, large bool, recs []Record, errs []error)
	// WriteMulti executes writes of different keys: errs[i] is what Put or Delete would return. Each server
	// executes its deletions before its puts.
	WriteMulti(ctx context.Context, writes []Write, errs []error)
	// Server returns the number of the key's server, from 0.
	Server(key attune.Key) int
}

// Expirer is a Backend on cache servers, whose records expire after their Keep.
type Expirer interface {
	Backend
	Batcher
	Scanner
	Lister
	Counter
	// Sift is like Scan, but lists only the keys for which wanted returns true, or all keys if wanted is nil. The
	// records of other keys are not read. wanted may be called more than once for a key.
	Sift(ctx context.Context, wanted func(key []byte) bool, fn func(key []byte, stamp Stamp, size int) bool) error
	// Takes reports whether a Put of a value of size bytes would be within the size limit. It returns nil or
	// ErrTooLarge, or ErrUnavailable while the limit of the key's server is unknown. It does not block.
	Takes(key attune.Key, size int) error
	// Restarts counts restarts and failovers of servers, after which records may be missing or old. They are
	// detected during calls of [Counter.Items].
	Restarts() int64
}

// Scanner is a Backend that can list its records, in no particular order and not as of one moment: a record that
// exists throughout is listed once. It stops when fn returns false. key is valid until fn returns. fn may take
// long, and may call the backend. If one of several servers does not respond, the others are listed before its
// error is returned. Errors: ErrUnavailable, the cause of ctx.
type Scanner interface {
	Scan(ctx context.Context, fn func(key []byte, stamp Stamp, size int) bool) error
}

// Lister is a Scanner that lists keys more cheaply than Scan. The list may include keys of foreign items, which
// other programs wrote.
type Lister interface {
	Keys(ctx context.Context, fn func(key []byte) bool) error
}

// Counter is a Backend that counts its items. The count may include items that other programs wrote. Errors:
// ErrUnavailable if a server did not respond, ErrNoStats, the cause of ctx.
type Counter interface {
	Items(ctx context.Context) (int64, error)
}

// Statter is a Backend with statistics of its own.
type Statter interface {
	Stats() []Stat
}

// Fleet is a Backend of servers outside this process.
type Fleet interface {
	Backend
	Servers() []Server
	// Watch registers fn, which is called with the reason when a server goes down, and with
	// nil when it is up again. Call it once, before the first use. fn must not block or call
	// the backend.
	Watch(fn func(addr string, why error))
	// Reconfigure changes to the servers and options of another URL of the same kind. Afterwards a record is not
	// found if its server is no longer used, or if its key now belongs to another server, unless the former list
	// is pinned ([Managed.Pin]). After an error nothing has changed.
	Reconfigure(spec string) error
}

// Syncer is a Backend whose records survive the process. The records are on the controller's machine, and only that
// controller uses them.
type Syncer interface {
	// Sync returns when all earlier writes survive a power failure. Errors: ErrUnavailable,
	// the cause of ctx.
	Sync(ctx context.Context) error
}

// Compactor is a Backend whose files keep the space of deleted records for a time. One goroutine calls its
// methods.
type Compactor interface {
	// Wasteful reports whether Compact would free enough to be worth its cost, given the number of records that are
	// still needed and the size in bytes of their keys and values. It is called regularly.
	Wasteful(records, size int64) bool
	// Compact returns the space of deleted records to the file system. A [Bounded] backend does so in the
	// background. Errors: ErrUnavailable, the cause of ctx.
	Compact(ctx context.Context) error
}

// Bounded is a Backend that keeps its files, together with the files of its engine, within a size limit. The
// replica evicts items when they reach Capacity. Put may wait until the space of deleted records is free, so
// callers must not queue a Delete behind a Put. See [BoundOf].
type Bounded interface {
	// Capacity returns the bytes available for items. Each item takes its key, its value and [DiskOverhead].
	Capacity() int64
	// LogSegment is the size in bytes at which the engine must begin another segment of its log.
	LogSegment() int64
	// SetShare sets the fraction of the size limit that this shard may use. The initial share is 1.
	SetShare(share float64)
}

// BoundOf returns b as a Bounded if it has a size limit, else nil.
func BoundOf(b Backend) Bounded {
	if bounded, ok := b.(Bounded); ok && bounded.Capacity() > 0 {
		return bounded
	}
	return nil
}

// SelfRepairer is a Backend that drops damaged parts and continues.
type SelfRepairer interface {
	// Damages returns how many times the backend has dropped records since it was opened.
	Damages() int64
}
