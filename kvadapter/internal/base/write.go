package base

import (
	"context"
	"time"

	"github.com/attunekv/attune"
)

// Write holds the arguments of a Put or, if Delete is set, of a Delete.
type Write struct {
	Key    attune.Key
	Record Record
	Delete bool
	// Keep is how long the record is needed from now on; 0 means for ever. Renew only sets the Keep of the existing
	// record, and counts as a use of that record; it fails with ErrNotFound if there is no record. Only an Expirer
	// supports Keep and Renew.
	Keep  time.Duration
	Renew bool
	// Move marks the Put of a record that was found at a former server of its key, and not at the current one: see
	// kvadapter.Managed.Pin. The former server keeps the record until the current one has it.
	Move bool
	// UpTo, unless it is 0, is the newest version that the write may replace, delete or renew. If the key has a newer
	// record of the generation of Record.Stamp, the write succeeds without an effect, as if it had been executed before
	// that record was stored. Only a Managed backend supports it, and needs more time for such a write.
	UpTo attune.Version

	vacates bool // see Vacating
}

// Backend is kvadapter.Backend, which explains the methods. Both are aliases of one interface literal, so they are the
// same type.
type Backend = interface {
	Get(ctx context.Context, key attune.Key, buf []byte) (Record, error)
	Put(ctx context.Context, key attune.Key, rec Record) error
	Delete(ctx context.Context, key attune.Key) error
	Close() error
}

// Expirer has the methods of kvadapter.Expirer, which explains them.
type Expirer interface {
	Backend
	GetMulti(ctx context.Context, keys []attune.Key, large bool, recs []Record, errs []error)
	WriteMulti(ctx context.Context, writes []Write, errs []error)
	Server(key attune.Key) int
	Scan(ctx context.Context, fn func(key []byte, stamp Stamp, size int) bool) error
	Keys(ctx context.Context, fn func(key []byte) bool) error
	Items(ctx context.Context) (int64, error)
	Sift(ctx context.Context, wanted func(key []byte) bool, fn func(key []byte, stamp Stamp, size int) bool) error
	Takes(key attune.Key, size int) error
	Restarts() int64
}

// To executes w on b.
func (w *Write) To(ctx context.Context, b Backend) error {
	if servers, ok := b.(Expirer); ok {
		var err [1]error
		servers.WriteMulti(ctx, []Write{*w}, err[:])
		return err[0]
	}
	if w.Delete {
		return b.Delete(ctx, w.Key)
	}
	return b.Put(ctx, w.Key, w.Record)
}

// The following are functions, as methods of Write would be part of the API of package kvadapter.

// Vacating returns a deletion after which memcached is to return the pages that become free to its pool.
func Vacating(deletion Write) Write {
	deletion.vacates = true
	return deletion
}

// Vacates reports whether w is a result of [Vacating].
func Vacates(w *Write) bool { return w.vacates }

// IsNoop reports whether w is a deletion by hash alone, which a server cannot execute: it finds records by text.
func IsNoop(w *Write) bool { return w.Delete && w.Key.Text == nil }

// Spares reports whether w must leave a record with that stamp as it is.
func Spares(w *Write, found Stamp) bool {
	return w.UpTo != 0 && found.Gen == w.Record.Stamp.Gen && found.Version > w.UpTo
}

// AnyUpTo reports whether one of writes has UpTo.
func AnyUpTo(writes []Write) bool {
	for i := range writes {
		if writes[i].UpTo != 0 {
			return true
		}
	}
	return false
}
