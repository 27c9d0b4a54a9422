package disk_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/disk/disktest"
)

// removeTemporaryFiles does what release 0.9.0 does when it opens a log.
func removeTemporaryFiles(t *testing.T, dir string) {
	t.Helper()
	files, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		if !strings.HasSuffix(file.Name(), ".tmp") {
			continue
		}
		if err := os.Remove(filepath.Join(dir, file.Name())); err != nil {
			t.Fatal(err)
		}
	}
}

func TestOffsetOutlivesCrashesButNoRollback(t *testing.T) {
	const offset = 5000
	k, dir := memories(disk.Raft), disktest.NewDir(t)
	w := started(t, k, dir, disk.Always, "a")
	if err := w.SaveWallOffset(offset); err != nil {
		t.Fatal(err)
	}
	if err := w.save("three"); err != nil {
		t.Fatal(err)
	}
	disktest.Kill(t, w.Log)

	check := func(when string, want bool) {
		t.Helper()
		w := k.Open(t, dir, disk.Always)
		got, found, err := w.WallOffset()
		if err != nil || found != want || (found && got != offset) {
			t.Errorf("%s: offset %d, found %v: %v", when, got, found, err)
		}
		disktest.Kill(t, w.Log)
		rest, err := disk.OpenSalvage(dir, disk.Raft)
		if err != nil {
			t.Fatal(err)
		}
		at, err := rest.WallTime(0)
		if err != nil || at.Equal(time.UnixMilli(offset)) != want {
			t.Errorf("%s: salvage has the time %v: %v", when, at, err)
		}
	}
	check("after a crash", true)
	check("after another crash", true)
	removeTemporaryFiles(t, dir)
	check("after a rollback", false)
}
