package replica

import (
	"context"
	"errors"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// ErrNoScan is returned by Scan when the backend cannot list its keys: the
// index knows hashes only.
var ErrNoScan = errors.New("the backend cannot list its keys")

// Scan calls fn for all items, without their Value, in no order and without a snapshot, until fn
// returns false. Expired items that were not removed yet are among them. The key is valid during
// the call of fn. Errors: [ErrNoScan], the backend's.
func (r *Replica) Scan(ctx context.Context, fn func(key []byte, it attune.Item) bool) error {
	return r.scan(ctx, func(text []byte, it attune.Item) bool {
		if r.Index.HasPrefixes() && r.Peek(attune.Key{Text: text, Hash: r.Hash(text)}, false).Version == 0 {
			return true
		}
		return fn(text, it)
	})
}

// scan is like Scan, but includes the items of flushed prefixes.
func (r *Replica) scan(ctx context.Context, fn func(key []byte, it attune.Item) bool) error {
	if r.servers != nil && !r.hasAllKeys() {
		return r.scanServers(ctx, fn)
	}
	if r.records != nil {
		return r.scanMemory(ctx, fn)
	}
	scanner, ok := r.backend.(kvadapter.Scanner)
	if !ok {
		return ErrNoScan
	}
	return scanner.Scan(ctx, func(text []byte, stamp kvadapter.Stamp, _ int) bool {
		it := r.Peek(attune.Key{Hash: r.Hash(text)}, false)
		if it.Version == 0 || stamp != r.Index.Stamp(it.Stored) {
			return true
		}
		return fn(text, it)
	})
}

// scanServers implements scan by a listing of cache servers. It reads no records, so some may be stale.
func (r *Replica) scanServers(ctx context.Context, fn func(key []byte, it attune.Item) bool) error {
	return r.servers.Keys(ctx, func(text []byte) bool {
		it := r.Peek(attune.Key{Hash: r.Hash(text)}, false)
		return it.Version == 0 || fn(text, it)
	})
}
