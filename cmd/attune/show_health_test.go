package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/attunekv/attune/internal/report/health"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/test/attunetest"
)

func TestShowAfterAFailure(t *testing.T) {
	t.Parallel()
	cluster := three(t, "--consistency", "eventual", "--shards", "2", "--replicas", "3", "--replace-after", "2s")
	shows := func(want string) {
		t.Helper()
		attunetest.Eventually(t, "attune show prints "+want, func() bool {
			out, _, _ := run(t, "", "show", "-s", cluster[0].addr)
			return strings.Contains(out, want) && strings.Count(out, "   v1.2.3-test   ") == 3
		})
	}
	shows("as n1 sees it: ok\n")
	shows("LACKS   AHEAD   CLOCK")
	shows("\ntombstones 0, ")
	if err := cluster[2].Process.Kill(); err != nil {
		t.Fatal(err)
	}
	shows("as n1 sees it: degraded\n  problem: n3 cannot be reached from n1; 2 of 2 shards lack a copy\n")
}

// A survivor that has restarted does not accept clients.
func TestShowAdvisesARestartedSurvivor(t *testing.T) {
	t.Parallel()
	verdict := health.Verdict{Status: "no quorum", Degraded: health.Diagnosis{Command: "attune recover"}}
	responses := map[string]any{"/api/node": status.Summary{Listen: []string{"unix:" + filepath.Join(t.TempDir(), "s")}}, "/api/health": verdict}
	survivor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(responses[r.URL.Path]) // the command would fail otherwise
	}))
	defer survivor.Close()
	out, errs, code := run(t, "", "show", "--admin", survivor.Listener.Addr().String())
	if code == 0 || !strings.HasSuffix(out, "no quorum\n  command: attune recover\n") {
		t.Errorf("%d %s%s", code, out, errs)
	}
}

func TestShowABackendThatIsDown(t *testing.T) {
	t.Parallel()
	server := attunetest.StartMemcached(t)
	p := three(t, "--consistency", "eventual", "--backend", "memcached://"+server.Addr)[0]
	shows := func(want string) {
		t.Helper()
		attunetest.Eventually(t, "attune show prints "+want, func() bool {
			out, _, _ := run(t, "", "show", "-s", p.addr)
			return strings.Contains(out, want)
		})
	}
	shows("as n1 sees it: ok\n")
	shows("n3           0% of ")
	server.Kill()
	shows("as n1 sees it: all backend servers of the cluster are down")
	shows("  problem: backend " + server.Addr + " is down\n")
	server.Start()
	shows("as n1 sees it: ok\n")
}

func TestShowAnIdleValkeyThatIsDown(t *testing.T) {
	t.Parallel()
	server := attunetest.StartValkey(t)
	p := startServe(t, "--backend", "valkey://"+server.Addr)
	server.Kill()
	attunetest.Eventually(t, "attune ready fails", func() bool {
		_, errs, code := run(t, "", "ready", "--admin", p.admin)
		return code == 1 && strings.Contains(errs, "servers of the cluster are down")
	})
}

func TestShowAndReadyReportAFullKeyspace(t *testing.T) {
	t.Parallel()
	p := startServe(t, "--peer", attunetest.FreeAddr(t), "--gossip", attunetest.FreeAddr(t), "--op-timeout", opTimeout,
		"--memory-limit", "16MiB", "--keyspaces", "bench: eviction=none")
	run(t, "", "bench", "--server", p.addr, "--keys", "1000", "--value-size", "4000", "--conns", "1", "--ops", "1", "--warmup", "0")
	for command, want := range map[string]string{
		"show":  `(?s)problem: keyspace bench: is full.*keyspaces, percent full: bench: (99|100), "" \d\n`,
		"ready": "^ready\nattune: warning: the cluster is degraded: keyspace bench: is full.*\nkeyspaces, percent full: bench: (99|100)",
	} {
		if out, errs, code := run(t, "", command, "-s", p.addr); code != 0 || !regexp.MustCompile(want).MatchString(out+errs) {
			t.Errorf("%s: exit %d, want %s:\n%s%s", command, code, want, out, errs)
		}
	}
}
