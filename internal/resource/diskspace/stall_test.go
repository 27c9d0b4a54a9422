package diskspace_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/internal/resource/diskspace"
)

// On a device that hangs the probe succeeds, and only a real write shows the stall.
func TestAnOverdueWriteStallsTheDisk(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		w := new(diskspace.Watch)
		w.Start(func(error) {}, diskspace.Reserved{Dir: dir})
		defer w.Close()
		w.DetectStalls()
		expect := func(after time.Duration, want error) {
			t.Helper()
			time.Sleep(after)
			if err := w.Stalled(); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		}
		for _, limit := range []time.Duration{diskspace.Awaited, diskspace.Background} {
			write := w.Begin(dir, limit)
			w.Begin(dir, limit).End()
			expect(limit-time.Second, nil)
			expect(2*time.Second, failure.DiskHangs)
			write.End()
			expect(time.Second, nil)
		}
	})
}
