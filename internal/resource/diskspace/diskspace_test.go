package diskspace_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"go.uber.org/goleak"

	"github.com/attunekv/attune/internal/resource/diskspace"
	"github.com/attunekv/attune/test/attunetest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestSpaceIsReported(t *testing.T) {
	dir := t.TempDir()
	enough := new(diskspace.Watch)
	enough.Start(func(error) {}, diskspace.Reserved{Dir: dir, Reserve: 1})
	defer enough.Close()
	if err := enough.Err(); err != nil {
		t.Errorf("with a byte to reserve: %v", err)
	}
	other := t.TempDir()
	full := new(diskspace.Watch)
	full.Start(func(error) {}, diskspace.Reserved{Dir: dir, Reserve: 1}, diskspace.Reserved{Dir: other, Reserve: 1 << 60})
	defer full.Close()
	if err := full.Err(); !errors.Is(err, diskspace.ErrFull) || !strings.Contains(err.Error(), other) {
		t.Errorf("with an exbibyte to reserve: %v, want ErrFull and %s", err, other)
	}
	if d := full.Disks(); len(d) != 2 || d[0].Dir != dir || d[0].Reserve != 1 || d[1].Dir != other || d[1].Reserve != 1<<60 || d[1].Free == 0 || d[1].Free > d[1].Total {
		t.Errorf("%+v", d)
	}
	full.Close() // a second Close has no effect
}

// TestRoomComesBack uses its own small file system.
func TestSpaceComesBack(t *testing.T) {
	dir := attunetest.SmallDisk(t, 16<<20)
	var reported atomic.Int64
	w := new(diskspace.Watch)
	w.Start(func(error) { reported.Add(1) }, diskspace.Reserved{Dir: dir, Reserve: 8 << 20})
	defer w.Close()
	if err := w.Err(); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, "filler")
	if err := os.WriteFile(file, make([]byte, 12<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	attunetest.Eventually(t, "the full disk is detected", func() bool { return w.Err() != nil })
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	attunetest.Eventually(t, "the free space is detected", func() bool { return w.Err() == nil })
	attunetest.Eventually(t, "both are reported", func() bool { return reported.Load() == 2 })
}
