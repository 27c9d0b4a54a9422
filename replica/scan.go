package replica

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// ErrNoCount is returned by BackendItems when the backend does not count.
var ErrNoCount = errors.New("the backend cannot count its records")

// ErrNoScan is returned by Scan when the backend cannot list its keys: the
// index knows hashes only.
var ErrNoScan = errors.New("the backend cannot list its keys")

// Scan calls fn for all items, without their Value, in no order and without a snapshot, until fn
// returns false. Expired items that were not removed yet are among them. The key is valid during
// the call of fn. Errors: [ErrNoScan], the backend's.
func (r *Replica) Scan(ctx context.Context, fn func(key []byte, it attune.Item) bool) error {
	return r.scan(ctx, func(text []byte, it attune.Item) bool {
		if r.HasPrefixes() && r.Peek(attune.Key{Text: text, Hash: r.Hash(text)}, false).Version == 0 {
			return true
		}
		return fn(text, it)
	})
}

// scan is like Scan, but includes the items of flushed prefixes.
func (r *Replica) scan(ctx context.Context, fn func(key []byte, it attune.Item) bool) error {
	if r.memory != nil {
		return r.scanMemory(ctx, fn)
	}
	scanner, ok := r.backend.(kvadapter.Scanner)
	if !ok {
		return ErrNoScan
	}
	return scanner.Scan(ctx, func(text []byte, stamp kvadapter.Stamp, _ int) bool {
		it := r.Peek(attune.Key{Hash: r.Hash(text)}, false)
		if it.Version == 0 || stamp != r.stamp(&it) {
			return true
		}
		return fn(text, it)
	})
}

// expectSample is how many entries of each segment Expected looks at.
const expectSample = 16

// Expected estimates the least number of records that the backend should have. steady reports whether the backend's
// count falls only when records are lost. Otherwise the backend also drops expired records, which the index may
// still name.
func (r *Replica) Expected() (n int64, steady bool) {
	n = r.items.Load()
	if r.expirer == nil || r.expiring.Load() == 0 {
		return n, r.expirer == nil
	}
	live, all, now := 0, 0, r.reached()
	for i := range r.segs {
		s := &r.segs[i]
		s.mu.Lock()
		for range min(expectSample, s.n) {
			e := s.at(rand.Uint32N(s.n))
			if e.bare() {
				continue
			}
			all++
			if !e.expired(now) && e.version > r.Floor() {
				live++
			}
		}
		s.mu.Unlock()
	}
	share := float64(live) / float64(max(all, 1))
	off := 3 * math.Sqrt(share*(1-share)/float64(max(all, 1))) // three standard errors
	return int64(max(share-off, 0) * float64(n)), false
}

// WithoutValues counts the items, since Open, that were merged without their values. An external
// backend may have a record of another version for such a key, which no count of its records shows.
func (r *Replica) WithoutValues() int64 { return r.withoutValues.Load() }

// Restarts is how often the backend is known to have come back empty.
func (r *Replica) Restarts() int64 {
	if k := r.expirer; k != nil {
		return k.Restarts()
	}
	return 0
}

// BackendItems returns the approximate number of records in the backend, including those that the index does not
// name. Errors: [ErrNoCount], the backend's.
func (r *Replica) BackendItems(ctx context.Context) (int64, error) {
	if c, ok := r.backend.(kvadapter.Counter); ok {
		return c.Items(ctx)
	}
	return 0, ErrNoCount
}
