package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/test/attunetest"
)

func TestChangeThatEvictsNeedsTheFlag(t *testing.T) {
	t.Parallel()
	p := startServe(t, "--peer", attunetest.FreeAddr(t), "--gossip", attunetest.FreeAddr(t), "--op-timeout", opTimeout,
		"--consistency", "linearizable", "--data-dir", t.TempDir(), "--memory-limit", "16MiB")
	// Only a full cache must evict for a change in pieces.
	run(t, "", "bench", "--server", p.addr, "--keys", "2000", "--value-size", "10000", "--conns", "1", "--ops", "1", "--warmup", "0")
	evictions := func() (n int) {
		stats, _, _ := run(t, "", "cli", "--server", p.addr, "stats")
		_, rest, _ := strings.Cut(strings.Join(strings.Fields(stats), " "), " evictions ")
		if _, err := fmt.Sscan(rest, &n); err != nil || n == 0 {
			t.Fatalf("the cache is not full: %v\n%s", err, stats)
		}
		return n
	}
	before := evictions()
	for last := 0; last != before; last, before = before, evictions() { // evictions follow the writes that need them
		time.Sleep(200 * time.Millisecond)
	}
	const set = "keyspace set session: eviction=none memory=50%"
	for _, command := range []string{set, "shards 2", "shards --client-hashing memcached://" + p.addr + "?hash=ketama"} {
		if _, errs, code := run(t, "", strings.Fields(command+" --admin "+p.admin)...); code == 0 || !strings.Contains(errs, "nothing was changed") {
			t.Errorf("%s: exit %d: %s", command, code, errs)
		}
	}
	if after := evictions(); after != before {
		t.Errorf("the refused changes have evicted %d items", after-before)
	}
	if _, errs, code := run(t, "", strings.Fields(set+" --evict --admin "+p.admin)...); code != 0 || !strings.Contains(errs, "Items evicted to make room") {
		t.Errorf("with --evict: exit %d: %s", code, errs)
	}
}
