package kvadapter

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math"
)

// Pebble frees the space of a deleted record when a compaction meets both it and its deletion, and only
// further writes cause compactions. So the owner of a store has it compact itself after many deletions.

const (
	// pebbleOverhead is the bytes of a record in the files besides key and value, generously.
	pebbleOverhead = 64
	// A compaction rewrites all records, so it must free 1/wasteShare of them, and leastWaste bytes; on a
	// full disk 1/fullWasteShare.
	wasteShare     = 4
	leastWaste     = 1 << 20
	fullWasteShare = 100
	// compactStep is the bytes that are compacted at a time. A step needs that much free space, or that of
	// the files which it touches, until it ends.
	compactStep = 32 << 20
)

// Wasteful implements Compactor.
func (s *pebbleStore) Wasteful(records, size int64) bool {
	needed := size + records*pebbleOverhead
	s.peak = max(s.peak, needed)
	waste := s.peak - needed
	if !s.belowReserve() {
		return waste >= max(s.peak/wasteShare, leastWaste)
	}
	if s.unflushed.Swap(false) {
		// A restart could not write these records again. An error recurs at the next Sync.
		_, _ = s.db.AsyncFlush()
	}
	return waste > s.peak/fullWasteShare
}

func (s *pebbleStore) belowReserve() bool {
	disks := s.room.Disks()
	return len(disks) > 0 && disks[0].Free < uint64(s.reserve)
}

// Compact implements Compactor.
func (s *pebbleStore) Compact(ctx context.Context) error {
	if err := s.Sync(ctx); err != nil {
		return err
	}
	// Keys are hashes, so equal ranges have about equal sizes.
	steps := s.db.Metrics().DiskSpaceUsage()/compactStep + 1
	for step := range steps {
		from := binary.BigEndian.AppendUint64(nil, math.MaxUint64/steps*step)
		to := binary.BigEndian.AppendUint64(nil, math.MaxUint64/steps*(step+1))
		if step == steps-1 {
			to = bytes.Repeat([]byte{0xff}, 17) // above every key
		}
		if err := s.db.Compact(ctx, from, to, false); err != nil {
			return fmt.Errorf("%w: %s cannot be compacted: %w", ErrUnavailable, s.dir, err)
		}
	}
	s.peak = 0
	return s.Sync(ctx)
}
