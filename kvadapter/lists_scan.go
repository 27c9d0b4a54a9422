package kvadapter

import (
	"cmp"
	"context"

	"github.com/zeebo/xxh3"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter/internal/header"
)

// listing is the arguments of a scan.
type listing struct {
	// wanted filters the keys; nil selects all.
	wanted func(key []byte) bool
	// each is called for every record, and returns whether to continue. The key has a Hash only if the record is
	// stored under it.
	each func(key attune.Key, stamp Stamp, size int) bool
	// keysOnly means that each ignores stamp and size, so records need not be read.
	keysOnly bool
	// former means that a server that counts as down has no records.
	former bool
}

// Scan implements Scanner.
func (l *lists[L]) Scan(ctx context.Context, fn func(key []byte, stamp Stamp, size int) bool) error {
	return l.Sift(ctx, nil, fn)
}

// Sift implements Expirer.
func (l *lists[L]) Sift(ctx context.Context, wanted func(key []byte) bool, fn func(key []byte, stamp Stamp, size int) bool) error {
	return l.scan(ctx, listing{wanted: wanted, each: func(key attune.Key, stamp Stamp, size int) bool { return fn(key.Text, stamp, size) }})
}

// Keys implements Lister.
func (l *lists[L]) Keys(ctx context.Context, fn func(key []byte) bool) error {
	return l.siftKeys(ctx, nil, fn)
}

// siftKeys implements servers.
func (l *lists[L]) siftKeys(ctx context.Context, wanted, fn func(key []byte) bool) error {
	return l.scan(ctx, listing{wanted: wanted, keysOnly: true, each: func(key attune.Key, _ Stamp, _ int) bool { return fn(key.Text) }})
}

// scan lists the current servers last, as a read does. A record that several lists reach is listed once, but a key with
// different records at two places is listed with both stamps. That takes a hash in memory for each record.
func (l *lists[L]) scan(ctx context.Context, asked listing) (failed error) {
	s := l.state.Load()
	if len(s.former) == 0 {
		return s.current.scan(ctx, &asked)
	}
	seen := make(map[uint64]bool)
	once, more := asked, true
	once.each = func(key attune.Key, stamp Stamp, size int) bool {
		if asked.keysOnly {
			stamp = Stamp{}
		}
		if h := xxh3.Hash(append(header.Append(nil, header.Plain, stamp), key.Text...)); !seen[h] {
			seen[h] = true
			more = asked.each(key, stamp, size)
		}
		return more
	}
	once.former = true
	for _, f := range s.former {
		err := f.list.scan(ctx, &once)
		// A list that was released meanwhile is closed, and its records have moved.
		if now := l.state.Load().former; len(now) > 0 && now[0].epoch <= f.epoch {
			failed = cmp.Or(failed, err)
		}
		if !more {
			return failed
		}
	}
	once.former = false
	return cmp.Or(s.current.scan(ctx, &once), failed)
}

// SpillPiece is how many bytes of keys a listing moves to the temporary file together. All shards may list at once.
const SpillPiece = 127 << 10
