package kvadapter

import (
	"context"
	"sync"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter/internal/base"
	"github.com/attunekv/attune/kvadapter/internal/fleet"
	"github.com/attunekv/attune/kvadapter/internal/memcached"
	"github.com/attunekv/attune/kvadapter/internal/valkey"
)

// Write holds the arguments of a Put. Delete, Renew and Move each make it another operation; set at most one of them.
type Write struct {
	Key    attune.Key
	Record Record
	// Delete makes the write a Delete.
	Delete bool
	// Keep is how long the record is needed from now on; 0 means for ever. Only an Expirer supports it.
	Keep time.Duration
	// Renew only sets the Keep of the existing record, and counts as a use of that record; it fails with ErrNotFound if
	// there is no record. Only an Expirer supports it.
	Renew bool
	// Move marks the Put of a record that was found at a former server of its key, and not at the current one: see
	// Managed.Pin. The former server keeps the record until the current one has it.
	Move bool
	// UpTo, unless it is 0, is the newest version that the write may replace, delete or renew. If the key has a newer
	// record of the generation of Record.Stamp, the write succeeds without an effect, as if it had been executed before
	// that record was stored. Only a Managed backend supports it, and needs more time for such a write.
	UpTo attune.Version
}

// To executes w on b: as a batch of one if b is an [Expirer], and otherwise by Put or Delete.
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

func (w *Write) kind() base.Kind {
	switch {
	case w.Delete:
		return base.Delete
	case w.Renew:
		return base.Renew
	case w.Move:
		return base.Move
	}
	return base.Put
}

// The packages of the backends cannot import this one, so they have a Write of their own. These types convert to it.
type (
	memcachedBackend struct{ *memcached.Store }
	valkeyBackend    struct{ *valkey.Store }
	serverList       struct{ fleet.List }
)

func (b memcachedBackend) WriteMulti(ctx context.Context, writes []Write, errs []error) {
	writeMulti(ctx, writes, errs, b.Store.WriteMulti)
}

func (b valkeyBackend) WriteMulti(ctx context.Context, writes []Write, errs []error) {
	writeMulti(ctx, writes, errs, b.Store.WriteMulti)
}

func (l serverList) WriteMulti(ctx context.Context, writes []Write, errs []error) {
	writeMulti(ctx, writes, errs, l.List.WriteMulti)
}

// batches has empty slices for writeMulti, which thus allocates nothing.
var batches = sync.Pool{New: func() any { return new([]base.Write) }}

// writeMulti converts writes, and passes them to execute.
func writeMulti(ctx context.Context, writes []Write, errs []error, execute func(context.Context, []base.Write, []error)) {
	batch := batches.Get().(*[]base.Write)
	for i := range writes {
		w := &writes[i]
		*batch = append(*batch, base.Write{Kind: w.kind(), Key: w.Key, Record: w.Record, Keep: w.Keep, UpTo: w.UpTo})
	}
	execute(ctx, *batch, errs)
	clear(*batch) // the pool must not keep the values alive
	*batch = (*batch)[:0]
	batches.Put(batch)
}
