package pebble

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Each store waits for compactions, so the test would hang if one never got its turn. Some close while others work.
func TestStoresTakeTurnsToCompact(t *testing.T) {
	var slots compactionSlots
	var running, begun atomic.Int64
	var stores sync.WaitGroup
	for store := range maxCompactions() + 7 {
		opts := &pebble.Options{FS: vfs.NewMem(), DisableWAL: true, L0CompactionThreshold: 1, L0StopWritesThreshold: 2}
		opts.Experimental.CompactionScheduler = &storeScheduler{slots: &slots}
		opts.EventListener = &pebble.EventListener{
			CompactionBegin: func(pebble.CompactionInfo) {
				begun.Add(1)
				if n := running.Add(1); n > int64(maxCompactions()) {
					t.Errorf("%d compactions run, and %d may", n, maxCompactions())
				}
			},
			CompactionEnd: func(pebble.CompactionInfo) { running.Add(-1) },
		}
		stores.Go(func() {
			if err := overwriteAndCompact(opts, 5+store%8); err != nil {
				t.Error(err)
			}
		})
	}
	stores.Wait()
	if begun.Load() < 8 {
		t.Errorf("%d compactions have run", begun.Load())
	}
}

// overwriteAndCompact opens a store, writes the given number of overlapping files, compacts them, and closes the store.
func overwriteAndCompact(opts *pebble.Options, files int) error {
	db, err := pebble.Open("store", opts)
	if err != nil {
		return err
	}
	defer db.Close()
	for range files {
		for key := range 100 {
			if err := db.Set(fmt.Append(nil, key), make([]byte, 1000), pebble.NoSync); err != nil {
				return err
			}
		}
		if err := db.Flush(); err != nil {
			return err
		}
	}
	return db.Compact(context.Background(), []byte("0"), []byte("a"), false)
}
