package journal

import (
	"errors"
	"fmt"
	"os"
	"testing"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/disk/disktest"
)

// small is a journal with a state and several segments behind it.
func small(t testing.TB, dir string, s disk.Sync) {
	j := started(t, dir, s)
	for i := 0; len(disktest.Named(t, dir, "log-")) < 2; i++ {
		if err := errors.Join(put(j, fmt.Sprint("record ", i)), j.SetBound(int64(i))); err != nil {
			t.Fatal(err)
		}
	}
	if err := save(j, "state"); err != nil {
		t.Fatal(err)
	}
	for i := 0; len(disktest.Named(t, dir, "log-")) < 3; i++ {
		if err := put(j, fmt.Sprint("more ", i)); err != nil {
			t.Fatal(err)
		}
	}
	kill(t, j)
}

func TestMissingFilesAreNoticed(t *testing.T) {
	for _, s := range []disk.Sync{disk.OS, disk.Always} {
		dir := disktest.NewDir(t)
		small(t, dir, s)
		journals.MissingFiles(t, dir, s, false)
		if err := openAt(t, dir, s).Close(); err != nil {
			t.Fatal(err)
		}
		journals.MissingFiles(t, dir, s, true)
	}
}

// Whole records are missing, and every checksum is right.
func TestMissingRecordsAreNoticed(t *testing.T) {
	for what, do := range map[string]func(t *testing.T, j *Journal, dir string){
		"a segment ends earlier than the next begins": func(t *testing.T, j *Journal, dir string) {
			disktest.CutLast(t, disktest.Named(t, dir, "log-")[1])
		},
		"the journal ends before its state": func(t *testing.T, j *Journal, dir string) {
			if err := save(j, "state"); err != nil {
				t.Fatal(err)
			}
			disktest.CutLast(t, disktest.Newest(t, dir, "log-"))
		},
		"the state is of no place": func(t *testing.T, j *Journal, dir string) {
			if err := saveAt(j, j.Mark()-1, "state"); err != nil {
				t.Fatal(err)
			}
		},
		"a segment of another life": func(t *testing.T, j *Journal, dir string) {
			other := disktest.NewDir(t)
			small(t, other, disk.OS)
			b, _ := os.ReadFile(disktest.Newest(t, other, "log-"))
			if err := os.WriteFile(disktest.Newest(t, dir, "log-"), b, 0o600); err != nil {
				t.Fatal(err)
			}
		},
	} {
		dir := disktest.NewDir(t)
		j := started(t, dir, disk.OS)
		for range 40 {
			if err := put(j, "a record"); err != nil {
				t.Fatal(err)
			}
		}
		do(t, j, dir)
		kill(t, j)
		if got := journals.Reopened(t, dir, disk.OS); got != disktest.NoIdentity {
			t.Errorf("%s: %s", what, got)
		}
	}
}
