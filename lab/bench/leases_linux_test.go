package bench

import (
	"os/exec"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/testbed"
)

// BenchmarkLeases compares three linearizable controllers with and without read leases, and three sequential ones. An
// iteration is a round for each cluster.
func BenchmarkLeases(b *testing.B) {
	b.Run("loopback", func(b *testing.B) { compareLeases(b, 5000, "1", 0) })
	b.Run("apart", func(b *testing.B) { compareLeases(b, 5000, "1", 500*time.Microsecond) })
	b.Run("shards", func(b *testing.B) { compareLeases(b, 5000, "16", 0) })
	b.Run("quiet-shards", func(b *testing.B) { compareLeases(b, 500, "16", 0) })
}

func compareLeases(b *testing.B, rate int, shards string, delay time.Duration) {
	load := lookAside{meanSize: 100, keysPerGet: 1, cacheMiB: 16, round: 2 * time.Second, allFit: true, rate: rate, overwrites: 0.1}
	start := func(level, lease string) *fullSystem {
		args := []string{"--shards", shards, "--read-lease", lease, "--enable-faults"}
		cluster, controllers := startControllers(b, testbed.Options{Level: level, Args: args})
		filled := load.fill(b, controllers)
		if delay != 0 {
			delayPeers(b, cluster, delay)
		}
		return filled
	}
	plain, leased, sequential := start("linearizable", "0s"), start("linearizable", "100ms"), start("sequential", "0s")
	var rounds []figures
	for b.Loop() {
		f := plain.measure(b)
		f.include("leased-", leased.measure(b))
		f.include("sequential-", sequential.measure(b))
		rounds = append(rounds, f)
	}
	reportMedians(b, rounds)
}

// delayPeers delays each direction between any two of three controllers.
func delayPeers(b *testing.B, c *testbed.Cluster, delay time.Duration) {
	for i, n := range c.Nodes {
		peer := c.Nodes[(i+1)%len(c.Nodes)]
		fault := exec.CommandContext(b.Context(), n.Binary, "fault", "delay", peer.Name, delay.String(), "--for", "1h", "--admin", n.Admin)
		fault.Env = testbed.Environment()
		if out, err := fault.CombinedOutput(); err != nil {
			b.Fatalf("%v: %s", err, out)
		}
	}
}
