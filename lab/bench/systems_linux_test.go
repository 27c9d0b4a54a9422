package bench

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"strconv"
	"testing"

	"github.com/attunekv/attune/lab/testbed"
)

// A system is three proxies or controllers, and the memcacheds behind them. Each process has one worker thread.
type system struct {
	fronts, servers []string // addresses
}

// attuneBinary returns the program to measure. It has no default, so that a run of all benchmarks skips these long ones.
func attuneBinary(b *testing.B) string {
	path := os.Getenv("ATTUNE_TEST_BINARY")
	if path == "" {
		b.Skip("ATTUNE_TEST_BINARY must name the attune to measure")
	}
	return path
}

// memcachedWithProxy returns the program to compare with, or skips.
func memcachedWithProxy(b *testing.B) string {
	path := os.Getenv("ATTUNE_TEST_MEMCACHED_PROXY")
	if path == "" {
		b.Skip("ATTUNE_TEST_MEMCACHED_PROXY must name a memcached that was built with --enable-proxy")
	}
	return path
}

func must(b *testing.B, err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

func serverArgs(mib int) []string { return []string{"-t", "1", "-m", strconv.Itoa(mib)} }

// defaultGC precedes a command of attune. A GOGC that is meant for the compiler would change its memory and CPU.
var defaultGC = []string{"env", "-u", "GOGC"}

// ownHosts gives each controller a loopback address. They then connect directly, not through the testbed's proxy.
func ownHosts() func(i int) (ip string, prefix []string) {
	subnet := fmt.Sprintf("127.%d.%d.", 64+rand.IntN(128), rand.IntN(256))
	return func(i int) (string, []string) { return subnet + strconv.Itoa(i+1), defaultGC }
}

// startControllers starts a cluster without the settings that the testbed has for faults.
func startControllers(b *testing.B, o testbed.Options) (*testbed.Cluster, system) {
	if o.Binary == "" {
		o.Binary = attuneBinary(b)
	}
	o.Args = append([]string{"--threads", "1", "--hot-cache", "64MiB"}, o.Args...) // of two values, the later one holds
	if o.Host == nil {
		o.Host = ownHosts()
	}
	c, err := testbed.Start(b.Context(), o)
	must(b, err)
	b.Cleanup(func() {
		err := c.Close()
		if err != nil || b.Failed() {
			b.Fatal(errors.Join(err, fmt.Errorf("the logs are in %s", c.Dir())))
		}
		must(b, os.RemoveAll(c.Dir()))
	})
	var s system
	for _, n := range c.Nodes {
		s.fronts = append(s.fronts, n.Listen)
		if n.Memcached != nil {
			s.servers = append(s.servers, n.Memcached.Addr)
		}
	}
	b.Logf("the first controller has the admin address %s", c.Nodes[0].Admin)
	return c, s
}

// statistic returns a number from the stats of a controller or a memcached.
func statistic(b *testing.B, addr, name string) int {
	b.Helper()
	conn, err := net.Dial("tcp", addr)
	must(b, err)
	stats, err := testbed.StatsOver(conn, "", testbed.Patience)
	must(b, err)
	n, err := strconv.Atoi(stats[name])
	must(b, err)
	return n
}

// residentMiB returns the resident memory of the largest of the processes at addrs.
func residentMiB(b *testing.B, addrs []string) float64 {
	most := 0
	for _, addr := range addrs {
		statm, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", statistic(b, addr, "pid")))
		must(b, err)
		var mapped, resident int
		_, err = fmt.Sscan(string(statm), &mapped, &resident)
		must(b, err)
		most = max(most, resident)
	}
	return float64(most*os.Getpagesize()) / (1 << 20)
}

// figures are the results of one round, by unit.
type figures map[string]float64

func reportMedians(b *testing.B, rounds []figures) {
	b.ReportMetric(0, "ns/op") // hides it
	for unit := range rounds[0] {
		_, median, _ := spreadOf(rounds, unit)
		b.ReportMetric(median, unit)
	}
}

// spreadOf returns the lowest, the median and the highest figure of a unit.
func spreadOf(rounds []figures, unit string) (lowest, median, highest float64) {
	var all []float64
	for _, round := range rounds {
		all = append(all, round[unit])
	}
	return spread(all)
}
