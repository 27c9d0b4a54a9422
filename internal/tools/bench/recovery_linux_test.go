package bench

import (
	"context"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/tools/testbed"
)

const (
	recoveryTimeout = 20 * time.Minute
	// calmTime is how long latencies are measured before a failure. They show what the machine itself adds.
	calmTime = 5 * time.Second
)

// BenchmarkRecovery kills and restarts a memcached, or a controller without a data directory, in an eventual cluster
// under a light load. An iteration lasts until that controller is ready and filled. With -short there is a 20th of the items.
func BenchmarkRecovery(b *testing.B) {
	b.Run("1M", func(b *testing.B) { recoveries(b, 1_000_000) })
	b.Run("10M", func(b *testing.B) { recoveries(b, 10_000_000) })
}

func recoveries(b *testing.B, items int) {
	if testing.Short() {
		items /= 20
	}
	c, s := startControllers(b, testbed.Options{Level: "eventual", Backend: "memcached", Memcached: serverArgs(4096), MemoryLimit: "2GiB"})
	o := Defaults()
	o.Server = strings.Join(s.fronts, ",")
	o.Keys, o.KeySize = int64(items), 32
	o.Warmup, o.Ops = 0, 1
	_, err := Run(b.Context(), o)
	must(b, err)
	for _, n := range c.Nodes {
		awaitFilled(b, n, items)
	}

	o.Prefill, o.Verify, o.driver = false, true, netDriver
	o.Rate, o.Ops, o.Duration = 5000, 0, recoveryTimeout
	n := c.Nodes[0]
	b.Run("refill", func(b *testing.B) {
		timeRecovery(b, n, o, func() {
			must(b, n.Memcached.Kill())
			must(b, n.Memcached.Start())
		})
	})
	o.Server = strings.Join(s.fronts[1:], ",") // the generator does not reconnect
	b.Run("restart", func(b *testing.B) {
		timeRecovery(b, n, o, func() {
			must(b, n.Kill())
			must(b, n.Start())
		})
	})
}

func timeRecovery(b *testing.B, n *testbed.Controller, load Options, restart func()) {
	var rounds []figures
	for b.Loop() {
		load.Seed++
		stop := startLoad(b, load)
		time.Sleep(calmTime)
		calm := stop()

		load.Seed++
		stop = startLoad(b, load)
		began := time.Now()
		restart()
		writesBefore := statistic(b, n.Memcached.Addr, "cmd_set")
		awaitFilled(b, n, int(load.Keys))
		took := time.Since(began)
		clients := stop()
		if clients.Errors > 0 {
			b.Logf("%d errors, the first: %s", clients.Errors, clients.FirstError)
		}
		rounds = append(rounds, figures{
			"s":              took.Seconds(),
			"writes/item":    float64(statistic(b, n.Memcached.Addr, "cmd_set")-writesBefore) / float64(load.Keys),
			"ops/s":          clients.OpsPerSecond,
			"p99-us":         clients.Get.P99,
			"calm-p99-us":    calm.Get.P99,
			"misses":         float64(clients.Misses),
			"controller-MiB": residentMiB(b, []string{n.Listen}),
			"memcached-MiB":  residentMiB(b, []string{n.Memcached.Addr}),
		})
	}
	reportMedians(b, rounds)
}

// startLoad runs a load until stop is called, or the benchmark ends.
func startLoad(b *testing.B, o Options) (stop func() *Measure) {
	ctx, cancel := context.WithCancel(b.Context())
	var report *Report
	ended := make(chan error, 1)
	go func() {
		var err error
		report, err = Run(ctx, o)
		ended <- err
	}()
	time.Sleep(time.Second) // for the clients to connect
	return func() *Measure {
		cancel()
		must(b, <-ended)
		return report.Targets[0].Total
	}
}

// awaitFilled waits until a controller and its memcached count all items, and attune ready --filled agrees. That
// command comes last, as it makes the controller check its server, which would change what is measured.
func awaitFilled(b *testing.B, n *testbed.Controller, items int) {
	hasAll := func(addr string) bool { return statistic(b, addr, "curr_items") >= items }
	for end := time.Now().Add(recoveryTimeout); time.Now().Before(end) && !n.Ended(); time.Sleep(100 * time.Millisecond) {
		if n.Ready() != nil || !hasAll(n.Listen) || !hasAll(n.Memcached.Addr) {
			continue
		}
		ready := exec.CommandContext(b.Context(), n.Binary, "ready", "--filled", "--admin", n.Admin)
		ready.Env = testbed.Environment()
		if ready.Run() == nil {
			return
		}
		time.Sleep(400 * time.Millisecond) // starting a process takes CPU from the cluster
	}
	b.Fatalf("%s has ended, or is not filled within %v", n.Name, recoveryTimeout)
}
