package diskspace_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/attunekv/attune/internal/resource/diskspace"
)

// prepare runs a command that needs root, or a tool that may be missing.
func prepare(t *testing.T, command ...string) {
	if out, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
		t.Skipf("%v: %v: %s", command, err, out)
	}
}

func mount(t *testing.T, kind, options, source string) string {
	dir := t.TempDir()
	prepare(t, "mount", "-t", kind, "-o", options, source, dir)
	t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) })
	return dir
}

func requireVerdict(t *testing.T, dir string, want error) {
	t.Helper()
	w := new(diskspace.Watch)
	w.Start(func(error) {}, diskspace.Reserved{Dir: dir, Reserve: 8 << 20})
	defer w.Close()
	if err := w.Err(); !errors.Is(err, want) {
		t.Errorf("got %v, want %v", err, want)
	}
}

func TestFileSystemWithoutASizeIsNotFull(t *testing.T) {
	requireVerdict(t, mount(t, "ramfs", "rw", "none"), nil)
}

func TestDiskWithoutInodesIsFull(t *testing.T) {
	dir := mount(t, "tmpfs", "size=16m,nr_inodes=100", "none")
	requireVerdict(t, dir, nil)
	for i := 0; os.WriteFile(filepath.Join(dir, fmt.Sprint(i)), nil, 0o600) == nil; i++ {
		if i > 90 {
			requireVerdict(t, dir, diskspace.ErrFull)
		}
	}
}

func TestQuotaOfBtrfsHasAReserve(t *testing.T) {
	image := filepath.Join(t.TempDir(), "image")
	prepare(t, "truncate", "-s", "256M", image)
	prepare(t, "mkfs.btrfs", image)
	dir := filepath.Join(mount(t, "btrfs", "loop", image), "data")
	requireVerdict(t, filepath.Dir(dir), nil)
	prepare(t, "btrfs", "quota", "enable", filepath.Dir(dir))
	prepare(t, "btrfs", "subvolume", "create", dir)
	prepare(t, "btrfs", "qgroup", "limit", "10M", dir)
	requireVerdict(t, dir, nil)
	if err := os.WriteFile(filepath.Join(dir, "filler"), make([]byte, 4<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	requireVerdict(t, dir, diskspace.ErrFull)
}
