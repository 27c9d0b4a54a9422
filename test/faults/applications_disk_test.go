package faults

import (
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/attunekv/attune/internal/resource/diskspace"
	"github.com/attunekv/attune/test/attunetest"
)

func (s *site) firstDataDir() string { return filepath.Join(s.Dir(), s.Nodes[0].Name) }

// moveFirstToSmallDisk gives the data directory of the first controller a file system of its own. The controller ends
// with the event, as that file system does.
func (s *site) moveFirstToSmallDisk() {
	first, dir := s.Nodes[0], s.firstDataDir()
	moved := filepath.Join(attunetest.SmallDisk(s.t, diskspace.Reserve*3/2), "data")
	s.t.Cleanup(first.Kill)
	first.Stop()
	attunetest.Output(s.t, exec.Command("mv", dir, moved))
	if err := os.Symlink(moved, dir); err != nil {
		s.t.Fatal(err)
	}
	first.Start()
	s.awaitFilled(s.Nodes...)
}

// fillFirstDisk leaves the first controller running, but not ready, for some seconds.
func (s *site) fillFirstDisk() {
	free, _ := diskspace.Free(s.firstDataDir())
	filler := filepath.Join(s.firstDataDir(), "filler")
	const left = diskspace.Reserve * 7 / 8
	attunetest.WriteFile(s.t, filler, make([]byte, max(free, left)-left))
	attunetest.Eventually(s.t, "the first controller is not ready", func() bool { return s.Nodes[0].Ready() != nil })
	time.Sleep(3 * time.Second)
	for _, a := range s.applications {
		if a.name == "pymemcache" && !s.program.baseline {
			attunetest.Eventually(s.t, "pymemcache gets the reset that makes it fail over", a.wasReset.Load)
		}
	}
	if err := os.Remove(filler); err != nil {
		s.t.Fatal(err)
	}
}
