package repair

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/replica/values"
)

// namedTimeout is how long a peer may take for a batch of named values. Streams notice a cut only after a minute, and
// the next peer may have the values.
const namedTimeout = 3 * time.Second

// scope says which values a search looks for.
type scope int

const (
	none scope = iota
	// named are the missing values whose keys the record has. The peer need not list any.
	named
	// recorded are all values in the record. The peer lists their keys, unless most are missing.
	recorded
	// checked are those that the backend lacks, of all keys that the peer lists.
	checked
	// everything is copied in one stream. For an empty backend that saves the round trips of checked.
	everything
)

// query describes a search.
type query struct {
	scope   scope
	sources []members.Member // they are asked in this order
	rate    *budget.Limiter  // may be nil
	keys    []attune.Key     // for the scope named
	stream  byte             // for the scope everything, and if refills: see [Arrival.Stream]
	refills bool             // the scope recorded may take that stream
	// followed means that further searches fetch whatever this one leaves, even if it does not fail. So it may go on after
	// a server has returned without its records.
	followed bool
	// check returns an error if a peer must not be a source. It may be nil.
	check func(context.Context, members.Member) error

	job *values.Job // ask begins one for each source
}

// outcome is the result of a search.
type outcome struct {
	complete bool             // no further source needs to be asked
	answered []members.Member // these sources have sent what they have
	failed   error            // of the others that were asked
}

// search fetches missing values from one source after the other. A single peer may have a value, so all are asked
// while the record has any. The other scopes end with the first source that does not fail.
func (f *Backfiller) search(ctx context.Context, q query) (o outcome) {
	for _, m := range q.sources {
		var hashes []attune.KeyHash
		switch q.scope {
		case named:
			q.keys = f.stillMissing(q.keys)
			o.complete = len(q.keys) == 0
		case recorded:
			var n int
			n, hashes = f.missing.List()
			o.complete = n == 0
		}
		if o.complete {
			break
		}
		if err := f.ask(ctx, m, &q, hashes); err != nil {
			o.failed = errors.Join(o.failed, fmt.Errorf("values could not be fetched from %s: %w", m.Name, err))
		} else {
			o.answered = append(o.answered, m)
			o.complete = q.scope == checked || q.scope == everything
		}
		if o.complete || ctx.Err() != nil {
			break
		}
	}
	return o
}

// ask fetches the values of a query from one peer. hashes are those of the record, if they are few.
func (f *Backfiller) ask(ctx context.Context, m members.Member, q *query, hashes []attune.KeyHash) error {
	if q.check != nil {
		if err := q.check(ctx, m); err != nil {
			return err
		}
	}
	if q.followed {
		q.job = values.BeginJob()
	} else {
		q.job = f.replica.Values.BeginGuardedJob()
	}
	switch q.scope {
	case named:
		return f.fetchNamed(ctx, m, q)
	case everything:
		return f.fetchEverything(ctx, m, q)
	}
	return f.pass(ctx, m, q, hashes)
}

func (f *Backfiller) stillMissing(keys []attune.Key) []attune.Key {
	return slices.DeleteFunc(slices.Clone(keys), func(key attune.Key) bool { return !f.missing.Has(key.Hash) })
}

// searchNamed searches for the values whose keys the record has, and returns the keys of those that are still missing. These
// stay in the record. The rate is not limited, as the values belong to recent writes.
func (f *Backfiller) searchNamed(ctx context.Context) []attune.Key {
	keys := f.missing.TakeNamed()
	if len(keys) == 0 {
		return nil
	}
	f.search(ctx, query{scope: named, keys: keys, sources: f.peers()}) // the next search repeats what has failed
	keys = slices.DeleteFunc(f.stillMissing(keys), func(key attune.Key) bool {
		it := f.replica.Peek(key, false)
		return !it.Live(time.Now().UnixMilli())
	})
	for _, key := range keys {
		f.missing.Retry(key)
	}
	return keys
}
