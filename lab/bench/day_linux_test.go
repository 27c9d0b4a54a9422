package bench

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/testbed"
)

const (
	recoveryTimeout = 20 * time.Minute
	// steadyTime is long enough for the pages to fill spareMiB, and pauseTime for them to outgrow what peers keep in memory.
	steadyTime, pauseTime = 20 * time.Second, 15 * time.Second
	spareMiB              = 128
	// The bytes of a session: in the memory of a controller, in that of one over memcached, and in memcached with its reserve.
	embeddedBytes, indexBytes, serverBytes = 200, 120, 250
)

// BenchmarkDay takes three controllers with data directories through the events of a cache's day, under the load of
// [day.startLoad]. Each event strikes a controller that has no clients and does not lead. Run it with -benchtime 1x. With -short
// there is a 20th of the sessions.
func BenchmarkDay(b *testing.B) {
	for _, millions := range []int{1, 10} {
		for _, backend := range []string{"embedded", "memcached"} {
			for _, level := range []string{"eventual", "causal", "linearizable"} {
				b.Run(fmt.Sprintf("%dM/%s/%s", millions, backend, level), func(b *testing.B) {
					newDay(b, millions*1_000_000, testbed.Options{Level: level, Backend: backend}).run(b)
				})
			}
		}
	}
}

// day is a cluster that is nearly full of sessions.
type day struct {
	cluster  *testbed.Cluster
	sessions int
	struck   *testbed.Controller
	others   []*testbed.Controller
	marks    []string // the keys that were written while struck was absent
}

func newDay(b *testing.B, sessions int, o testbed.Options) *day {
	if testing.Short() {
		sessions /= 20
	}
	mib := func(each int) int { return sessions*each>>20 + spareMiB }
	o.Durable, o.MemoryLimit = true, fmt.Sprint(mib(embeddedBytes), "MiB")
	if o.Backend == "memcached" {
		o.MemoryLimit, o.Memcached = fmt.Sprint(mib(indexBytes), "MiB"), serverArgs(mib(serverBytes))
	}
	d := &day{sessions: sessions}
	d.cluster, _ = startControllers(b, o)
	nodes := slices.Clone(d.cluster.Nodes)
	if d.cluster.Leader() == nodes[2] {
		slices.Reverse(nodes)
	}
	d.others, d.struck = nodes[:2], nodes[2]
	return d
}

func (d *day) run(b *testing.B) {
	n := d.struck
	began := time.Now()
	d.fill(b)
	d.awaitRecovery(b)
	filled := time.Since(began)
	d.event(b, "steady", func(*testing.B) { time.Sleep(steadyTime) })
	d.event(b, "pause", func(b *testing.B) {
		must(b, n.Pause())
		d.mark(b, pauseTime)
		must(b, n.Resume())
	})
	d.event(b, "restart", func(b *testing.B) {
		must(b, n.Kill())
		d.mark(b, time.Second)
		must(b, n.Start())
	})
	d.event(b, "new-member", func(b *testing.B) {
		must(b, n.Kill())
		must(b, os.RemoveAll(filepath.Join(d.cluster.Dir(), n.Name)))
		if n.Memcached != nil {
			d.restartServer(b)
		}
		must(b, n.Start())
	})
	if n.Memcached != nil {
		d.event(b, "server", d.restartServer)
	}
	b.Run("all", func(b *testing.B) {
		reportMedians(b, []figures{{"fill-s": filled.Seconds(), "sessions-lost": float64(d.countLost(b))}})
	})
}

func (d *day) restartServer(b *testing.B) {
	must(b, d.struck.Memcached.Kill())
	must(b, d.struck.Memcached.Start())
}

// event reports what the clients see from the beginning of happen until the recovery, whose time counts from its end.
func (d *day) event(b *testing.B, name string, happen func(*testing.B)) {
	passed := b.Run(name, func(b *testing.B) {
		evictions := statistic(b, d.others[0].Listen, "evictions")
		stop := d.startLoad(b)
		happen(b)
		began := time.Now()
		d.awaitRecovery(b)
		took := time.Since(began)
		f := stop()
		f["recovery-s"] = took.Seconds()
		f["evicted"] = float64(statistic(b, d.others[0].Listen, "evictions") - evictions)
		f["peak-MiB"] = d.peakMiB(b)
		reportMedians(b, []figures{f})
	})
	if !passed {
		b.FailNow()
	}
}

// mark writes keys throughout a period. At eventual, the last one alone would not show that the others have arrived.
func (d *day) mark(b *testing.B, period time.Duration) {
	c := clientOf(b, d.others[0])
	for end := time.Now().Add(period); time.Now().Before(end); time.Sleep(period / 50) {
		if key := fmt.Sprint("mark:", len(d.marks)); c.store(key, sessionBytes, sessionTTL) == nil {
			d.marks = append(d.marks, key)
		}
	}
}

// awaitRecovery waits until the struck controller has what it has missed, is less than a second behind, and is filled.
func (d *day) awaitRecovery(b *testing.B) {
	n, writer := d.struck, clientOf(b, d.others[0])
	for end := time.Now().Add(recoveryTimeout); time.Now().Before(end) && !n.Ended(); time.Sleep(200 * time.Millisecond) {
		lacksRecords := n.Memcached != nil && statistic(b, n.Memcached.Addr, "curr_items") < d.sessions*9/10
		if lacksRecords || n.Ready() != nil {
			continue
		}
		newest := fmt.Sprint("newest:", time.Now().UnixNano())
		if writer.store(newest, sessionBytes, 60) != nil || !hasSoon(b, n, append(d.marks, newest)) {
			continue
		}
		// This comes last, as it makes the controller check its server, which would change what is measured.
		ready := exec.CommandContext(b.Context(), n.Binary, "ready", "--filled", "--admin", n.Admin)
		ready.Env = testbed.Environment()
		if ready.Run() == nil {
			return
		}
	}
	b.Fatalf("%s has ended, or has not recovered within %v", n.Name, recoveryTimeout)
}

// hasSoon reports whether a controller serves some keys within a second.
func hasSoon(b *testing.B, n *testbed.Controller, keys []string) bool {
	c := clientOf(b, n)
	defer c.conn.Close()
	for end := time.Now().Add(time.Second); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if missed, err := c.read(keys...); err != nil || missed == 0 {
			return err == nil
		}
	}
	return false
}

// peakMiB returns the most resident memory that a running controller has had.
func (d *day) peakMiB(b *testing.B) (most float64) {
	for _, n := range d.cluster.Nodes {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.Pid()))
		must(b, err)
		_, rest, _ := strings.Cut(string(status), "VmHWM:")
		var kib float64
		_, err = fmt.Sscan(rest, &kib)
		must(b, err)
		most = max(most, kib/1024)
	}
	return most
}
