package journal

import (
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/disk/disktest"
)

// Checkpoints, appends, bounds and queries run concurrently. The directory stays valid, and its
// size bounded.
func TestCheckpointsWhileAppendsGoOn(t *testing.T) {
	dir := disktest.NewDir(t)
	j := started(t, dir, disk.OS)
	var (
		wg   sync.WaitGroup
		done = make(chan struct{})
		mu   sync.Mutex
		n    int // the state: how many records were applied
	)
	wg.Go(func() {
		defer close(done)
		for range 50 {
			at := j.Mark()
			mu.Lock()
			cut := n
			mu.Unlock()
			if err := saveAt(j, at, fmt.Sprint(cut)); err != nil {
				t.Error(err)
			}
		}
	})
	// goesOn waits while checkpoints are far behind, or a busy machine would have
	// them delete files for ever.
	goesOn := func() bool {
		for {
			select {
			case <-done:
				return false
			default:
			}
			if j.Mark()-j.Saved() < 100*segmentBytes {
				return true
			}
			time.Sleep(time.Millisecond)
		}
	}
	wg.Go(func() {
		for ms := int64(1); goesOn(); ms++ {
			if err := j.SetBound(ms); err != nil || j.Bound() < ms {
				t.Error(err, j.Bound())
			}
			if _, known := j.Identity(); !known {
				t.Error("no identity")
			}
		}
	})
	for going := true; going; going = goesOn() {
		mu.Lock()
		n++
		next := n
		mu.Unlock()
		if err := put(j, fmt.Sprint(next)); err != nil {
			t.Error(err)
			break
		}
	}
	wg.Wait()
	kill(t, j)
	j = openAt(t, dir, disk.OS)
	got := 0
	err := errors.Join(j.LoadState(func(_ uint64, r *disk.StateReader) error {
		_, err := fmt.Fscan(r, &got)
		return err
	}), j.Replay(func(r []byte) error {
		var i int
		if _, err := fmt.Sscan(string(r), &i); err != nil || i > got+1 {
			return fmt.Errorf("%q follows %d: %v", r, got, err)
		}
		got = max(got, i)
		return nil
	}))
	if err != nil || got != n {
		t.Errorf("%d of %d are there: %v", got, n, err)
	}
	if err := save(j, "end"); err != nil || j.Mark() != j.Saved() {
		t.Error(err, j.Mark(), j.Saved())
	}
	for _, prefix := range []string{"log-", "state-"} {
		if names, _ := filepath.Glob(filepath.Join(dir, prefix+"*")); len(names) != 1 {
			t.Errorf("left: %v", names)
		}
	}
	kill(t, j)
}
