package values

import (
	"context"
	"errors"
	"iter"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/room"
	"github.com/attunekv/attune/replica/writebehind"
)

// Store holds the values of one replica. Its methods may be called concurrently.
type Store interface {
	Entries
	Lister
	Repairer
	room.Store

	// Forgets reports whether the store may drop values in normal operation. Otherwise a missing one is damaged, or still
	// in transit.
	Forgets() bool
	// Shared reports whether peers may use the same records.
	Shared() bool
	// Queue returns the write-behind queue. That of a store in this process stays empty, and always has room.
	Queue() *writebehind.Queue
	// Hot returns the cache of frequently read values, or nil.
	Hot() *Hot
	// ResizeHot sets the size of that cache in bytes, if the store needs one. Calls must not overlap.
	ResizeHot(bytes int64)
	// KeyMemory is the part of Used that holds no values, in bytes.
	KeyMemory() int64
	// Fits reports whether an item of n bytes, key and value, could be kept if all others were evicted.
	Fits(n int) bool
	// Takes checks that the backend would accept a value of size bytes, before the write is decided.
	// Errors: those of [kvadapter.Expirer.Takes] and of [writebehind.Queue.Rejects].
	Takes(key attune.Key, size int) error
	// Load reads the key and the record of a hash, for a queued write that has no text. Both are zero if it fails.
	Load(h attune.KeyHash) (text []byte, rec kvadapter.Record)
	// HoldBytes makes the bytes of later changes wait in the queue until [writebehind.Queue.Release] releases them, and
	// reports whether it does. Only a durable backend needs that.
	HoldBytes() bool
	// BeginReplay precedes the loading of a saved state and its log. Cache servers get no writes until EndReplay, which
	// queues those that they need, and may wait for them for some seconds. No change may be applied during EndReplay.
	BeginReplay()
	EndReplay()
	// Replaying reports whether writes wait for EndReplay. Reads do not find their values, though these are not missing.
	Replaying() bool

	// Sync returns once the bytes that a durable backend has now would survive a loss of power. Other stores return
	// at once. Errors: the backend's, the cause of ctx.
	Sync(ctx context.Context) error
	// Persist is Sync that includes the queued bytes.
	Persist(ctx context.Context) error
	// Marked yields the hashes of the items whose values a disk is known to lack, up to batch at a time. A slice is valid
	// until the next one. Other stores yield nothing.
	Marked(batch int) iter.Seq[[]attune.KeyHash]
	// Reclaim deletes the records that a durable backend would keep for ever, until ctx ends: those of expired or
	// evicted items, and those left by a crash or another generation. persisted returns once the current index would
	// survive a crash: until then, the bytes may be needed again. Other stores return at once.
	Reclaim(ctx context.Context, log *zap.Logger, persisted func(context.Context) error)
	// Maintain does the background work that needs no log, until ctx ends. It returns at once if there is none.
	Maintain(ctx context.Context)

	// Compact takes a step in compacting the memory of the store, and reports whether more is to be done. As for the
	// next two, the caller holds no lock of the index.
	Compact() (more bool)
	// CompactFor compacts as much as freeing some bytes requires.
	CompactFor(freed int64)
	// CompactAll leaves nothing to compact. Call it after many changes.
	CompactAll()
}

// Entries is the part of a Store that follows single entries. The caller holds the lock of their segment.
// No method takes a pointer to a change or an item, as the call through an interface would move that to the heap.
type Entries interface {
	// Put stores or queues the value that e names now. After an error the value is missing.
	Put(s *index.Segment, e *index.Entry, key attune.Key, value []byte) error
	// Expect notes that e, the entry of key, has arrived without its value.
	Expect(e *index.Entry, key attune.Key)
	// MarkMissing notes that e has come with an index, and that the store may lack its value. Only a disk needs that: the
	// entries of the other stores show it.
	MarkMissing(e *index.Entry)
	// Offer passes the value of a change that a newer one has overtaken. That may be a touch, which still expects it.
	Offer(s *index.Segment, rec Content) error
	// Renew notes that the [KeptUntil] of e has grown. The key may have no text.
	Renew(e *index.Entry, key attune.Key)
	// Delete deletes the record of a key with a text from an external backend, for a change of version v.
	Delete(key attune.Key, v attune.Version)
	// Discard has an external record deleted in the background, if neither Put nor Delete will replace it.
	Discard(s *index.Segment, e *index.Entry)
	// Release frees what this process holds for e. Call it whenever e stops naming a value, unless Put follows.
	Release(e *index.Entry)
	// Superseded reports whether a write of version v or later is queued for a key, which has no entry. If so, the item was
	// deleted or evicted after v was issued.
	Superseded(h attune.KeyHash, v attune.Version) bool
	// Installed notes that the index was replaced, and has that many new items.
	Installed(items int64)

	// Key returns the text of the key of e, which is valid while the segment is locked, or nil if it is not at hand.
	Key(e *index.Entry) []byte
	// PrefetchKey loads the text that Key would return into the processor's cache.
	PrefetchKey(e *index.Entry)
	// Copy copies the key and the value of e into *buf, which grows if it must; a value of [kvadapter.Large] or more
	// is shared. Both are nil if the value is missing, or not in this process.
	Copy(e *index.Entry, buf *[]byte) (text, value []byte)
	// Forgotten reports whether the backend may have dropped the value of e, as it has expired.
	Forgotten(e *index.Entry) bool
}

// Lister is the part of a Store that lists keys, as the index has only hashes. Each method calls fn in no order, until
// it returns false or an error. A text is valid during the call. Keys that are added or removed meanwhile may be missed.
// Errors: [ErrNoScan], the backend's, the cause of ctx.
type Lister interface {
	// CanList reports whether the other methods can succeed.
	CanList() bool
	// Scan lists the items without their values, including those that are expired, or flushed by a prefix.
	Scan(ctx context.Context, fn func(text []byte, it attune.Item) bool) error
	// Keys lists the keys that have current, stale or queued bytes. It may list a key twice.
	Keys(ctx context.Context, fn func(text []byte) bool) error
	// KeysOf is Keys for a caller that needs only some. It may list others, too. Without hashes it lists all.
	KeysOf(ctx context.Context, hashes []attune.KeyHash, fn func(text []byte) bool) error
	// ExternalKeys lists the records outside this process, also if their items have just left the index.
	ExternalKeys(ctx context.Context, fn func(text []byte) bool) error
	// Walk lists the entries, under their locks. If the text is nil, Key may have it.
	Walk(ctx context.Context, fn func(e *index.Entry, text []byte)) error
	// All lists the values. It uses read for those that are not in this process.
	All(ctx context.Context, job *Job, read Reader, fn ValueFunc) error
	// Unsaved lists the values that a saved state must include, as they would end with this process.
	Unsaved(ctx context.Context, fn ValueFunc) error
}

// Listing calls each for some keys, until it returns false.
type Listing = func(each func(text []byte) bool) error

// ValueFunc receives the value that version stored of a key has written. The slices are valid during the call.
type ValueFunc = func(text []byte, stored attune.Version, value []byte) error

// Reader passes the values of the listed keys to fn, until that fails. It skips those that are missing.
type Reader = func(ctx context.Context, job *Job, list Listing, fn ValueFunc) error

// Repairer is the part of a Store that deals with missing values. Errors: the backend's, the cause of ctx.
type Repairer interface {
	// Missing returns the record of the missing values.
	Missing() *Missing
	// Restore stores it.Value, a peer's bytes of version it.Stored, if the index still names them. It returns when
	// the backend has them. A Value of [kvadapter.Large] or more is retained, and must not be modified.
	Restore(ctx context.Context, key attune.Key, it attune.Item) error
	// RestoreLater is Restore that does not wait for the backend.
	RestoreLater(key attune.Key, it attune.Item)
	// RestoreOver is RestoreLater that also replaces a newer record on shared servers, up to the version replaces.
	RestoreOver(key attune.Key, it attune.Item, replaces attune.Version)
	// RestoreAll restores those values that are missing, and returns their number. It skips those for which the
	// backend has no room. It may overwrite recs.
	RestoreAll(ctx context.Context, job *Job, recs []Content) (n int64, err error)
	// BeginGuardedJob is [BeginJob] for a job that must fail if a cache server of this store restarts. [Job.Retry] then
	// repeats a step only if the statistics of the servers rule that out. Without such statistics it is [NoRetries].
	BeginGuardedJob() *Job
	// Reload is RestoreAll for the values of Unsaved, after a restart. It does not wait for a backend, which may be down.
	Reload(ctx context.Context, recs []Content) (n int64, err error)
	// InBackend reports for each key whether the backend has the bytes of version stored[i], or need not have them, as
	// the index names other bytes or none. Queued bytes do not count, nor do those for which the backend has failed.
	InBackend(ctx context.Context, keys []attune.Key, stored []attune.Version) (in []bool, failed error)
	// Votes returns this replica's vote on each value. It probes an external backend, until ctx ends at most.
	Votes(ctx context.Context, ids []ID) []Vote
	// Check looks for signs that values are missing, in statistics that are at most maxAge old.
	Check(ctx context.Context, maxAge time.Duration)
	// CaughtUp notes that the index is as new as that of a peer, and that values are about to be fetched.
	CaughtUp()
}

// ErrNoScan means that the backend cannot list its keys.
var ErrNoScan = errors.New("the backend cannot list its keys")

// Options configure a Store.
type Options struct {
	Backend kvadapter.Backend
	Index   *index.Index   // with the Cost that CostOf returns
	Room    *room.Account  // Open attaches the Store to it
	Budget  *budget.Budget // bounds the queue; nil selects a default
	Log     *zap.Logger
	// SweepTurns is shared by the replicas of a controller. It may be nil.
	SweepTurns SweepTurns
	// Shared reports whether peers use the same cache servers. If it is nil, none does.
	Shared func() bool
	// Saving reports whether a snapshot is open, which may need records that the index does not name any more.
	Saving func() bool
	// BeforeWrites is called before writes replace or delete external records, so that a snapshot can copy them.
	BeforeWrites func(ctx context.Context, writes []kvadapter.Write)
}

// CostOf returns what an item takes in a backend, or nil if that has no capacity.
func CostOf(b kvadapter.Backend) kvadapter.Cost {
	if fleet, ok := b.(kvadapter.Managed); ok {
		return fleet.Cost()
	}
	if kvadapter.BoundOf(b) != nil {
		return diskCost
	}
	return nil
}

// Open returns the Store for o.Backend. It starts nothing.
func Open(o Options) Store {
	switch b := o.Backend.(type) {
	case kvadapter.Memory:
		return openMemory(o, b)
	case kvadapter.Managed:
		return openServers(o, b)
	}
	return openDisk(o)
}
