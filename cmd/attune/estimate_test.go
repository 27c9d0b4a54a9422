package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

func TestChangeThatEvictsNeedsTheFlag(t *testing.T) {
	t.Parallel()
	p := startServe(t, "--peer", attunetest.FreeAddr(t), "--gossip", attunetest.FreeAddr(t), "--op-timeout", opTimeout,
		"--consistency", "linearizable", "--data-dir", t.TempDir(), "--memory-limit", "16MiB")
	// Only a full cache must evict for a change in pieces.
	run(t, "", "bench", "--server", p.addr, "--keys", "2000", "--value-size", "10000", "--conns", "1", "--ops", "1", "--warmup", "0")
	const set = "keyspace set session: eviction=none memory=50%"
	for _, command := range []string{set, "shards 2", "shards --client-hashing memcached://" + p.addr + "?hash=ketama"} {
		if _, errs, code := run(t, "", strings.Fields(command+" --admin "+p.admin)...); code == 0 || !strings.Contains(errs, "nothing was changed") {
			t.Errorf("%s: exit %d: %s", command, code, errs)
		}
	}
	stats, _, _ := run(t, "", "cli", "--server", p.addr, "stats")
	_, rest, _ := strings.Cut(stats, "curr_items")
	var items int
	if _, err := fmt.Sscan(rest, &items); err != nil || items < 1500 { // about 1,600 fit
		t.Errorf("the refused changes have evicted items:\n%s", stats)
	}
	if _, errs, code := run(t, "", strings.Fields(set+" --evict --admin "+p.admin)...); code != 0 || !strings.Contains(errs, "Items evicted to make room") {
		t.Errorf("with --evict: exit %d: %s", code, errs)
	}
}
