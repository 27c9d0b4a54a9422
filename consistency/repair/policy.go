package repair

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
)

// fillRetry is the pause after all sources of a Fill have failed.
const fillRetry = 300 * time.Millisecond

// Arrival describes how a replica has got its index from a peer.
type Arrival struct {
	// Reconciled means that the entries came by a reconciliation. That brings the values of a backend in memory along,
	// and marks the other items for the backfill. A snapshot of the index does neither.
	Reconciled bool
	// Returned means that the replica has restarted with its data, so that no source leaves on its account.
	Returned bool
	// Sharded means that the controller serves other shards meanwhile, and that the source may leave as soon as this
	// replica serves.
	Sharded bool

	// Stream is the kind of the stream that peers serve with [transfer.Transfer.Export].
	Stream byte
	// Sources returns the peers that probably have all values, the best first.
	Sources func() []cluster.Member
	// Check returns an error if a peer must not be the source. It may be nil.
	Check func(context.Context, cluster.Member) error
}

// method is a way to get the values of an index.
type method int

const (
	// later leaves them to the backfill in the background, and to a single fetch for each one that is read before that.
	later method = iota
	// missingValues lists the keys of a peer, and fetches the values that the backend lacks.
	missingValues
	// allValues copies them in one stream. For an empty backend that saves the round trips of missingValues.
	allValues
)

// plan says how a replica gets its values before it serves.
type plan struct {
	method  method
	insists bool // a failure is retried; otherwise the method becomes later
}

// choose is the policy of both engines. A backend that is neither in memory nor on disk is on cache servers, which may
// still have the values, and may lose them at any time.
func choose(a *Arrival, inMemory, onDisk bool) plan {
	switch {
	case !a.Reconciled && (inMemory || onDisk):
		return plan{allValues, true}
	case !a.Reconciled:
		return plan{missingValues, a.Sharded}
	case a.Sharded && !inMemory:
		return plan{missingValues, !a.Returned}
	case onDisk && !a.Returned:
		return plan{allValues, false}
	}
	return plan{later, false}
}

// Fill returns when the replica has the values that it needs before it serves. It logs the failures of peers, and
// returns only the cause of ctx.
func (f *Backfiller) Fill(ctx context.Context, a Arrival) error {
	store := f.replica.Values.Promises()
	p := choose(&a, store.Immediate, store.Durable)
	for p.method != later {
		sources := a.Sources()
		if p.method == missingValues && !a.Reconciled {
			sources = f.peers() // the servers of a peer that is not ready may have the values, too
		}
		if f.fillFromAny(ctx, sources, &a, p.method) == nil || ctx.Err() != nil {
			break
		}
		orphaned := a.Reconciled && len(sources) == 0 // the gossip levels serve without peers
		if !p.insists || orphaned {
			f.log.Warn("missing values could not be fetched in advance; each is fetched when it is read")
			break
		}
		select {
		case <-time.After(fillRetry):
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// fillFromAny tries the sources until one has sent its values. A durable backend is synced, as the log does not have
// these values.
func (f *Backfiller) fillFromAny(ctx context.Context, sources []cluster.Member, a *Arrival, how method) error {
	failed := errors.New("no peer has sent its values")
	for _, m := range sources {
		err := f.fillFrom(ctx, m, a, how)
		err = errors.Join(err, f.replica.Values.Sync(ctx))
		if err == nil {
			return nil
		}
		failed = errors.Join(failed, fmt.Errorf("%s: %w", m.Name, err))
		if ctx.Err() != nil {
			break
		}
		f.log.Warn("values could not be fetched from a controller", zap.String("from", m.Name), zap.Error(err))
	}
	return failed
}

func (f *Backfiller) fillFrom(ctx context.Context, m cluster.Member, a *Arrival, how method) error {
	if a.Check != nil {
		if err := a.Check(ctx, m); err != nil {
			return err
		}
	}
	if how == missingValues {
		return f.pass(ctx, m, selection{all: true})
	}
	var rate *Limiter // without shards no client is served yet
	if a.Sharded {
		rate = f.rate
	}
	n, err := f.importStream(ctx, m.ID, a.Stream, nil, rate)
	if err == nil {
		f.log.Info("fetched the values", zap.String("from", m.Name), zap.Int64("records", n))
	}
	return err
}

// TakeOver returns when the backend has all values that the index names and a peer has. It may run beside a backfill.
// final means that the peer will delete its copy. A backend on disk is then checked for all keys, as the index does
// not know what it lacked before a restart. Errors: those of both backends, and of the connection.
func (f *Backfiller) TakeOver(ctx context.Context, from uint64, final bool) error {
	f.replica.Values.Check(ctx, 0)
	if err := f.missing.AwaitAudit(ctx); err != nil {
		return err
	}
	n, hashes := f.missing.List()
	keys := selection{hashes: hashes}
	if final && f.missing.Outlook().Partial {
		keys = selection{all: true}
	}
	if n == 0 && !keys.all {
		return nil
	}
	if err := f.backfill(ctx, from, keys); err != nil {
		return err
	}
	return f.replica.Values.Persist(ctx) // the queue may hold values of a read repair
}
