package faults

import (
	"context"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/verify"
	"github.com/attunekv/attune/test/attunetest"
)

// verified runs attune verify, wants the verdict held, and returns the report.
func verified(t *testing.T, args ...string) (report verify.Report) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "report.json")
	out, err := exec.CommandContext(t.Context(), attunetest.Binary(t), append([]string{"verify", "--json", file}, args...)...).CombinedOutput()
	raw, _ := os.ReadFile(file)
	if json.Unmarshal(raw, &report) != nil || report.Verdict != verify.Held {
		t.Fatalf("%v\n%s", err, out)
	}
	t.Log(report.Summary())
	return report
}

// Keyspaces of all levels share a cluster and its faults, and clients mix the levels of their reads.
// make test runs it without the race detector, under which its 52 workloads need the whole machine.
func TestBulkKeyspacesKeepTheirLevels(t *testing.T) {
	beside(t)
	for _, cluster := range [][]string{{"--local=3", "--durable"}, {"--local=3"}, {"--local=5"}}[:pick(1, 3)] {
		report := verified(t, append(cluster, "--time", pick("6s", "20s"), "--conns", pick("26", "48"), "--level", sequential,
			"--keyspace", "lock: level=linearizable", "--keyspace", "feed: level=causal", "--keyspace", "thumb: level=eventual shards=2")...)
		if want := "sequential, thumb: eventual, feed: causal, lock: linearizable"; report.Level != want || len(report.Workloads) != 4*len(verify.Workloads()) || len(report.Faults) == 0 {
			t.Errorf("%v: %d workloads: %s", cluster, len(report.Workloads), report.Summary())
		}
	}
}

// attune verify takes the level of a keyspace from the running cluster.
func TestKeyspacesOfARunningCluster(t *testing.T) {
	beside(t)
	c := attunetest.StartCluster(t, attunetest.ClusterOptions{Level: eventual, Args: []string{"--keyspaces", "lock: level=linearizable shards=2, other:"}})
	report := verified(t, "--server", c.Nodes[0].Listen, "--time", "1s", "--workloads", "register,levels", "--keyspace", "lock:")
	if report.Level != "eventual, lock: linearizable" {
		t.Error(report.Summary())
	}
}

func TestKeyspacesOnThePage(t *testing.T) {
	beside(t)
	b := newBrowser(t)
	c := attunetest.StartCluster(t, attunetest.ClusterOptions{Level: eventual, Args: []string{"--keyspaces", "<b>lock: level=linearizable shards=2"}})
	b.open(c.Nodes[0].Admin)
	b.shows(`[...document.querySelectorAll('#shards .keyspace')].map((k) =>
		[k.querySelector('h3').textContent, k.textContent.match(/linearizable|eventual/)?.[0], k.querySelectorAll('input').length]).sort().join(';') ===
		'<b>lock:,linearizable,2;all other keys,eventual,1'`)
	b.clean()
}

// Keyspaces change their level or shards back and forth, under all faults of attune verify. Each keeps the weaker of its two levels.
func TestKeyspacesChangeUnderFaults(t *testing.T) {
	onlyLong(t)
	o := verify.LocalOptions{Faults: []string{"all"}}
	o.Binary, o.Nodes, o.Level, o.Seed = attunetest.Binary(t), 3, linearizable, rand.Uint64N(1e6)
	o.Args = []string{"--keyspaces", "lock:, cart:, feed:, thumb:", "--replace-after", "5s"}
	local, err := verify.Start(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	run := verify.Defaults()
	run.Local, run.Targets, run.Level, run.Seed, run.Time = local, local.Targets(), o.Level, o.Seed, 45*time.Second
	run.Keyspaces = []verify.Keyspace{
		{Prefix: "lock:", Level: linearizable, Sharded: true}, {Prefix: "cart:", Level: sequential},
		{Prefix: "feed:", Level: causal}, {Prefix: "thumb:", Level: eventual},
	}
	// What read=sequential promises depends on the level of the moment.
	run.Workloads = slices.DeleteFunc(verify.Workloads(), func(w string) bool { return w == "levels" })
	ctx, cancel := context.WithTimeout(t.Context(), run.Time+2*attunetest.Patience)
	defer cancel()
	changed := make(chan int)
	go func() { changed <- changeKeyspaces(ctx, t, o.Binary, local.Nodes[0].Admin, run.Time) }()
	report, err := verify.Run(t.Context(), run)
	changes := <-changed
	err = errors.Join(err, local.Cluster.Close())
	if err != nil {
		t.Fatalf("%v\nlogs are in %s", err, local.Dir())
	}
	t.Logf("%d changes; %s", changes, report.Summary())
	if report.Verdict != verify.Held || changes == 0 {
		t.Fatalf("%s\n%v\nlogs are in %s", report.Reasons(), report.Faults, local.Dir())
	}
	os.RemoveAll(local.Dir())
}

// changeKeyspaces repeats each change until it succeeds, and returns their number. Faults may prevent
// all of them, so it goes on until one has succeeded, or ctx ends.
func changeKeyspaces(ctx context.Context, t *testing.T, binary, admin string, lasts time.Duration) (done int) {
	changes := [][2]string{
		{"thumb:", "level=eventual"}, {"lock:", "shards=3"}, {"feed:", "level=causal"}, {"cart:", "level=sequential"},
		{"thumb:", "level=linearizable"}, {"lock:", "shards=1"}, {"feed:", "level=linearizable"}, {"cart:", "level=linearizable"},
	}
	for began := time.Now(); ctx.Err() == nil && (done == 0 || time.Since(began) < lasts); time.Sleep(200 * time.Millisecond) {
		change := changes[done%len(changes)]
		out, err := exec.CommandContext(ctx, binary, "keyspace", "set", change[0], change[1], "--admin", admin).CombinedOutput()
		if err == nil {
			done, out = done+1, []byte("done")
		}
		t.Logf("%.1f s: %v: %s", time.Since(began).Seconds(), change, out)
	}
	return done
}
