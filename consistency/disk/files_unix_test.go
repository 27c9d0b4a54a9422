//go:build unix

package disk

import (
	"testing"

	"golang.org/x/sys/unix"
)

// A child process has copies of all descriptors until it calls exec.
func TestReleaseWhileAChildHasTheLockFile(t *testing.T) {
	dir := t.TempDir()
	f := taken(t, dir, OS)
	inherited, err := unix.Dup(int(f.lock.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(inherited)
	if err := f.release(); err != nil {
		t.Fatal(err)
	}
	taken(t, dir, OS)
}
