package fleet

import (
	"cmp"
	"context"

	"github.com/zeebo/xxh3"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter/internal/base"
	"github.com/attunekv/attune/kvadapter/internal/header"
)

// Listing is the arguments of a scan.
type Listing struct {
	// Wanted filters the keys; nil selects all.
	Wanted func(key []byte) bool
	// Each is called for every record, and returns whether to continue. The key has a Hash only if the record is
	// stored under it.
	Each func(key attune.Key, stamp base.Stamp, size int) bool
	// KeysOnly means that Each ignores stamp and size, so records need not be read.
	KeysOnly bool
	// Former means that a server that counts as down has no records.
	Former bool
}

// Scan implements Scanner.
func (l *Lists[L]) Scan(ctx context.Context, fn func(key []byte, stamp base.Stamp, size int) bool) error {
	return l.Sift(ctx, nil, fn)
}

// Sift implements Expirer.
func (l *Lists[L]) Sift(ctx context.Context, wanted func(key []byte) bool, fn func(key []byte, stamp base.Stamp, size int) bool) error {
	return l.scan(ctx, Listing{Wanted: wanted, Each: func(key attune.Key, stamp base.Stamp, size int) bool { return fn(key.Text, stamp, size) }})
}

// Keys implements Lister.
func (l *Lists[L]) Keys(ctx context.Context, fn func(key []byte) bool) error {
	return l.SiftKeys(ctx, nil, fn)
}

// SiftKeys is Keys for the keys that wanted selects, or for all if it is nil.
func (l *Lists[L]) SiftKeys(ctx context.Context, wanted, fn func(key []byte) bool) error {
	return l.scan(ctx, Listing{Wanted: wanted, KeysOnly: true, Each: func(key attune.Key, _ base.Stamp, _ int) bool { return fn(key.Text) }})
}

// scan lists the current servers last, as a read does. A record that several lists reach is listed once, but a key with
// different records at two places is listed with both stamps. That takes a hash in memory for each record.
func (l *Lists[L]) scan(ctx context.Context, asked Listing) (failed error) {
	s := l.state.Load()
	if len(s.former) == 0 {
		return s.Current.Scan(ctx, &asked)
	}
	seen := make(map[uint64]bool)
	once, more := asked, true
	once.Each = func(key attune.Key, stamp base.Stamp, size int) bool {
		if asked.KeysOnly {
			stamp = base.Stamp{}
		}
		if h := xxh3.Hash(append(header.Append(nil, header.Plain, stamp), key.Text...)); !seen[h] {
			seen[h] = true
			more = asked.Each(key, stamp, size)
		}
		return more
	}
	once.Former = true
	for _, f := range s.former {
		err := f.list.Scan(ctx, &once)
		// A list that was released meanwhile is closed, and its records have moved.
		if now := l.state.Load().former; len(now) > 0 && now[0].epoch <= f.epoch {
			failed = cmp.Or(failed, err)
		}
		if !more {
			return failed
		}
	}
	once.Former = false
	return cmp.Or(s.Current.Scan(ctx, &once), failed)
}

// SpillPiece is how many bytes of keys a listing moves to the temporary file together. All shards may list at once.
const SpillPiece = 127 << 10
