package main

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/attunekv/attune/internal/tests/attunetest"
)

func textOf(t *testing.T, path string) string {
	t.Helper()
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(raw)
}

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
	s := mustResolve(t, []string{"--config", file(t, textOf(t, shippedConfig)+strings.Join(advice, "\n"))})
	if s.Shards != 6 || s.Replicas != 2 || s.Keyspaces.Find("lock:") == nil {
		t.Errorf("the advice is %q:\n%s", advice, out)
	}
}

func TestShippedConfigLosesALine(t *testing.T) {
	shipped := textOf(t, shippedConfig)
	const line, usual = "memory-limit = 2GiB\n", "#memory-limit = 1GiB\n"
	for name, c := range map[string]struct {
		before, after string
		complete      bool
	}{
		"cut short":     {shipped + line, shipped, false},
		"commented out": {shipped + line, shipped + "#" + line, true},
		"deleted":       {strings.Replace(shipped, usual, usual+line, 1), shipped, true},
	} {
		before := mustResolve(t, []string{"--config", file(t, c.before)})
		after := mustResolve(t, []string{"--config", file(t, c.after)})
		if err := before.missing(&after, false); (err == nil) != c.complete {
			t.Errorf("%s: %v", name, err)
		}
	}
}
