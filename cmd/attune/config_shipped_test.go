package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

// The lines that commands advise can be added to the shipped file, and describe the cluster.
func TestAdviceForTheShippedConfig(t *testing.T) {
	t.Parallel()
	p := startServe(t, "--listen", attunetest.FreeAddr(t), "--admin", attunetest.FreeAddr(t), "--peer", "127.0.0.1:0", "--gossip", "127.0.0.1:0",
		"--consistency", "linearizable", "--op-timeout", opTimeout)
	out, errs, code := run(t, "shards 6 --replicas 2\nkeyspace set lock: ttl=1m\ntop\n", "cli", "-s", p.addr)
	if code != 0 {
		t.Fatal(out, errs)
	}
	advice := regexp.MustCompile(`(shards|replicas) = \d+|keyspaces = .*`).FindAllString(out, -1)
	s := settingsFrom(t, []string{"--config", file(t, textOf(t, shippedConfig)+strings.Join(advice, "\n"))})
	if s.Shards != 6 || s.Replicas != 2 || s.Keyspaces.Find("lock:") == nil {
		t.Errorf("the advice is %q:\n%s", advice, out)
	}
}
