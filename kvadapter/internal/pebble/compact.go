package pebble

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"github.com/attunekv/attune/kvadapter/internal/base"
)

// Pebble frees the space of a deleted record when a compaction includes both the record and its tombstone, and only
// further writes cause compactions. So the owner of a store calls Compact after many deletions.

const (
	// pebbleOverhead is a generous estimate of the bytes that a record takes in the files besides key and value.
	pebbleOverhead = 64
	// Compact rewrites all records, so it is worthwhile only if it frees 1/wasteShare of their bytes, and at least
	// leastWaste bytes. On a full disk, 1/fullWasteShare is enough.
	wasteShare     = 4
	leastWaste     = 1 << 20
	fullWasteShare = 100
	// compactStep is the bytes that are compacted at a time. Until it ends, a step needs that much free space, or
	// the size of the files that it touches.
	compactStep = 32 << 20
)

// Wasteful implements Compactor.
func (s *Store) Wasteful(records, size int64) bool {
	s.bound.records.Store(records)
	needed := size + records*pebbleOverhead
	s.peak = max(s.peak, needed)
	waste := s.peak - needed
	if !s.belowReserve() {
		return waste >= max(s.peak/wasteShare, leastWaste)
	}
	if s.unflushed.Swap(false) {
		// Flush now, because after a restart the full disk would reject these records. If the flush fails, the next
		// Sync reports the error.
		_, _ = s.db.AsyncFlush()
	}
	return waste > s.peak/fullWasteShare
}

func (s *Store) belowReserve() bool {
	disks := s.diskSpace.Disks()
	return len(disks) > 0 && disks[0].Free < uint64(s.reserve)
}

// Compact implements Compactor.
func (s *Store) Compact(ctx context.Context) error {
	if err := s.Sync(ctx); err != nil {
		return err
	}
	if s.bound.whole > 0 { // the caller must go on deleting what is evicted meanwhile
		s.peak = 0
		s.bound.wanted.Store(true)
		s.bound.wakeUp()
		return nil
	}
	for _, span := range hashRanges(0, int64(s.db.Metrics().DiskSpaceUsage())/compactStep+1) {
		if err := s.compactRange(ctx, span); err != nil {
			return err
		}
	}
	s.peak = 0
	return s.Sync(ctx)
}

// hashRange is the keys whose first 8 bytes, as a number, are in [from, last].
type hashRange struct{ from, last uint64 }

// hashRanges divides all keys into n equal ranges, and returns all of them, beginning with the range that contains
// start. Keys are hashes, so the ranges have about equal sizes.
func hashRanges(start uint64, n int64) []hashRange {
	width := math.MaxUint64 / uint64(n)
	all := make([]hashRange, n)
	for i := range all {
		all[i] = hashRange{width * uint64(i), width*uint64(i+1) - 1}
	}
	all[n-1].last = math.MaxUint64
	first := min(start/width, uint64(n-1))
	return slices.Concat(all[first:], all[:first])
}

func (s *Store) compactRange(ctx context.Context, span hashRange) error {
	from := binary.BigEndian.AppendUint64(nil, span.from)
	to := append(binary.BigEndian.AppendUint64(nil, span.last), bytes.Repeat([]byte{0xff}, 9)...)
	if err := s.db.Compact(ctx, from, to, false); err != nil {
		return fmt.Errorf("%w: %s cannot be compacted: %w", base.ErrUnavailable, s.dir, err)
	}
	return nil
}
