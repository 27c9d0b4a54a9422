package repair

import (
	"context"
	"fmt"
	"slices"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
)

// gapSearch is the state of the search for the values of items that were indexed without them, over a backend in
// memory or on disk. A single peer may have such a value, so all are asked, however few values are missing.
type gapSearch struct {
	gaps     int64    // [replica.Replica.WithoutValues] when the search began
	found    bool     // no value is missing
	asked    []source // the live peers that have sent what they have, or were given up
	failures int      // consecutive steps in which a peer has failed
}

// source is a peer in a gapSearch. It counts as another one once it is ready, as it may have more values then.
type source struct {
	id    uint64
	ready bool
}

// searchGaps asks the live peers that have not been asked yet, until no value is missing. It returns the error of a
// peer that it will ask again.
func (f *Backfiller) searchGaps(ctx context.Context, s *gapSearch) (failed error) {
	if gaps := f.replica.WithoutValues(); gaps != s.gaps {
		*s = gapSearch{gaps: gaps}
	}
	var asked []source // a peer that was absent meanwhile is asked again
	for _, m := range f.peers() {
		var err error
		if !s.found && !slices.Contains(s.asked, source{m.ID, m.Ready}) {
			s.found, err = f.fetchFrom(ctx, m)
		}
		if err != nil && s.failures+1 < checkRounds {
			failed = err
		} else {
			asked = append(asked, source{m.ID, m.Ready})
		}
	}
	s.asked = asked
	if failed != nil {
		s.failures++
		return failed
	}
	s.failures = 0
	f.checked.Store(s.gaps)
	return nil
}

// fetchFrom fetches the values of the [replica.Replica.Wanted] items from a peer, and logs a failure. none reports that
// there were no such items.
func (f *Backfiller) fetchFrom(ctx context.Context, m cluster.Member) (none bool, err error) {
	n, hashes := f.replica.Wanted()
	if n == 0 {
		return true, nil
	}
	err = f.pass(ctx, m, selection{hashes: hashes})
	if err == nil || ctx.Err() != nil {
		return false, context.Cause(ctx)
	}
	f.log.Warn("values that the backend lacks could not be fetched; retrying", zap.String("from", m.Name), zap.Error(err))
	return false, fmt.Errorf("values could not be fetched from %s: %w", m.Name, err)
}

// Unchecked returns how often items were indexed without their values since the peers were last asked for these.
func (f *Backfiller) Unchecked() int64 { return f.replica.WithoutValues() - f.checked.Load() }

// TakeOver returns when the backend has all values that the index names and a peer has. It may run beside a backfill.
// final means that the peer will delete its copy. A backend on disk is then checked for all keys, as the index does
// not know what it lacked before a restart. Errors: those of both backends, and of the connection.
func (f *Backfiller) TakeOver(ctx context.Context, from uint64, final bool) error {
	if err := f.replica.AwaitAudit(ctx); err != nil {
		return err
	}
	n, hashes := f.replica.Wanted()
	keys := selection{hashes: hashes}
	if final && f.replica.Durable() {
		keys = selection{all: true}
	}
	if n == 0 && !keys.all {
		return nil
	}
	if err := f.backfill(ctx, from, keys); err != nil || !f.replica.Durable() {
		return err
	}
	if err := f.replica.Queue().Drain(ctx); err != nil { // it may hold values of a read repair
		return err
	}
	return f.replica.Sync(ctx)
}
