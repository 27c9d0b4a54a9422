package faults

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/attunetest"
)

// All are killed, and had everything only in memory: what starts is a new cluster,
// and it is empty, whatever the backends still hold of the old one.
func TestAllVolatileKilled(t *testing.T) {
	onlyLong(t)
	s := start(t, attunetest.ClusterOptions{Level: linearizable, Memcached: true})
	values := s.fill(s.Nodes[0], "old", 200)
	s.reads(s.Nodes[1], values)
	s.restartAll()
	for _, n := range s.Nodes {
		s.reads(n, gone(values))
	}
	s.reads(s.Nodes[2], s.fill(s.Nodes[1], "old", 200)) // the same keys again
}

// restartAll kills all controllers at once and starts them again.
func (s *stage) restartAll() {
	s.t.Helper()
	for _, n := range s.Nodes {
		n.Kill()
	}
	for _, n := range s.Nodes {
		n.Start()
	}
	s.WaitReady(s.Nodes...)
}

// All controllers are killed and restart from their logs and their memcached servers, with the same ids and all acknowledged
// writes.
func TestAllDurableKilled(t *testing.T) {
	onlyLong(t) // TestAllKilledOverPebble shows it in the short one
	run(t, scenario{
		Level: linearizable, Durable: true, Memcached: true,
		workload: history.Mixed,
		faults: func(s *stage) {
			for range 5 {
				s.restartAll()
				s.progress("by the restarted controllers")
			}
		},
	})
}

// After a power failure the kernel has another boot id. What was not forced to the
// disk may be gone, so that it counts for nothing; what was, is there.
func TestPowerFailure(t *testing.T) {
	if runtime.GOOS != "linux" || os.Getuid() != 0 {
		t.Skip("only root of a Linux can show a process another boot id")
	}
	for _, sync := range []string{"os", "always"} {
		t.Run(sync, func(t *testing.T) {
			s := start(t, attunetest.ClusterOptions{Level: linearizable, Durable: true, Sync: sync})
			values := s.fill(s.Nodes[0], "old", 100)
			bootID := filepath.Join(t.TempDir(), "boot_id")
			if err := os.WriteFile(bootID, []byte("01234567-89ab-cdef-0123-456789abcdef\n"), 0o644); err != nil {
				t.Fatal(err)
			}
			for _, n := range s.Nodes {
				n.Kill()
			}
			for _, n := range s.Nodes {
				// In a mount namespace of its own, that ends with it.
				n.Prefix = []string{"unshare", "-m", "sh", "-c",
					`mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"`, bootID}
				n.Start()
			}
			s.WaitReady(s.Nodes...)
			if sync == "os" {
				values = gone(values)
			}
			for _, n := range s.Nodes {
				s.reads(n, values)
			}
		})
	}
}
