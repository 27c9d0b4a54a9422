package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/test/attunetest"
)

// shownCluster has the fields of attune show --json that tests read.
type shownCluster struct {
	Stats   map[string]string
	Members []shownMember
	Traffic []json.RawMessage
}

type shownMember struct {
	Name   string
	Fields []string
}

// fetch returns attune show --json of a controller.
func fetch(t *testing.T, p *process) (s shownCluster) {
	t.Helper()
	out, errs, code := run(t, "", "show", "--json", "-s", p.addr)
	if err := json.Unmarshal([]byte(out), &s); code != 0 || err != nil {
		t.Fatalf("%d %s%s: %v", code, out, errs, err)
	}
	return s
}

// The shell can show, query, promote and remove every controller of a cluster.
func TestShellOfACluster(t *testing.T) {
	t.Parallel()
	cluster := three(t, "--consistency", "linearizable", "--backend", "embedded")
	names := []string{"n1", "n2", "n3"}
	leads := func(p *process) int { return slices.Index(names, fetch(t, p).Stats["leader"]) }
	attunetest.Eventually(t, "all vote", func() bool { return fetch(t, cluster[0]).Stats["voters"] == "3" && leads(cluster[0]) >= 0 })
	attunetest.Eventually(t, "n2 knows that all are ready", func() bool {
		s := fetch(t, cluster[1])
		return len(s.Members) == 3 && !slices.ContainsFunc(s.Members, func(m shownMember) bool { return m.Fields[0] != "ready" })
	})
	if s := fetch(t, cluster[0]); len(s.Members) != 3 || s.Stats["admin"] != cluster[0].admin || len(s.Members[2].Fields) != 5 {
		t.Errorf("%+v", s)
	}
	cli := func(code int, args ...string) string {
		t.Helper()
		out, errs, have := run(t, "", append([]string{"cli", "-s", cluster[1].addr}, args...)...)
		if have != code {
			t.Errorf("%q: exit status %d, want %d: %s%s", args, have, code, out, errs)
		}
		return out
	}
	cli(0, "set", "k", "v")
	if out := cli(0, "explain", "k"); !strings.Contains(out, "get at n2: hit: ") || strings.Count(out, "\nn") != 3 {
		t.Error(out)
	}
	cli(1, "explain", "none")
	if out := cli(0, "show"); !strings.HasPrefix(out, "linearizable, as n2 sees it: ok") ||
		(leads(cluster[0]) != 1 && !strings.Contains(out, "LAG is known only to the leader, "+names[leads(cluster[0])]+": attune show -s "+cluster[leads(cluster[0])].addr+"\n")) {
		t.Error(out)
	}
	if out := cli(0, "leader"); out != names[leads(cluster[0])]+" is the leader\n" {
		t.Error(out)
	}
	cli(2, "show", "--wach")
	cli(2, "show", "everything")
	cli(3, "fault", "list") // faults are not enabled
	saved := filepath.Join(t.TempDir(), "a.snap")
	if out := cli(0, "snapshot", "save", saved); !strings.HasPrefix(out, "saved 1 items") {
		t.Error(out)
	}
	if out := cli(0, "snapshot", "restore", saved); !strings.HasPrefix(out, "restored 1 items") {
		t.Error(out)
	}
	cli(3, "snapshot", "inspect", saved+"-")
	if out := cli(0, "trace", "get", "k"); !strings.HasPrefix(out, "v\n") || (!strings.Contains(out, "a quorum has confirmed") && !strings.Contains(out, "answered")) {
		t.Error(out)
	}

	watching := exec.CommandContext(t.Context(), attune, "cli", "-s", cluster[2].addr, "watch", "user:", "--json")
	next := lines(t, watching)
	attunetest.Eventually(t, "a change is seen", func() bool {
		cli(0, "set", "user:7", "v")
		select {
		case line := <-next:
			if !strings.Contains(line, `"user:7"`) || !strings.Contains(line, `"by":"n`) {
				t.Fatal(line)
			}
			return true
		case <-time.After(time.Second):
			return false
		}
	})
	_ = watching.Process.Kill()

	showing := exec.CommandContext(t.Context(), attune, "show", "-s", cluster[0].addr, "--watch=100ms", "--json")
	next = lines(t, showing)
	for range 3 {
		var s shownCluster
		if line := <-next; json.Unmarshal([]byte(line), &s) != nil || len(s.Traffic) != 3 {
			t.Fatal(line)
		}
	}
	_ = showing.Process.Kill()

	old := leads(cluster[0])
	to := (old + 1) % 3
	if out, errs, code := run(t, "", "leader", "transfer", "--admin", cluster[to].admin, "--to", "nobody"); code != 2 || !strings.Contains(errs, cluster[old].admin+` refuses: there is no member "nobody"`) {
		t.Errorf("%d %s%s", code, out, errs)
	}
	// Any controller forwards the request to the leader.
	if out, errs, code := run(t, "", "cli", "-s", cluster[to].addr, "leader", "transfer", "--to", names[to]); code != 0 || out != names[to]+" is the leader now\n" {
		t.Errorf("%d %s%s", code, out, errs)
	}
	attunetest.Eventually(t, "it leads", func() bool { return leads(cluster[old]) == to })
	if out, errs, code := run(t, "", "leave", "--admin", cluster[to].admin); code != 0 || out != names[to]+" has left\n" || !strings.Contains(errs, names[to]+" is leaving") {
		t.Errorf("%d %s%s", code, out, errs)
	}
	attunetest.Eventually(t, "the others go on without it", func() bool {
		s := fetch(t, cluster[old])
		return s.Stats["voters"] == "2" && s.Stats["health"] == "ok"
	})
	if names := completions(t, true, "leave", "-s", cluster[old].addr, ""); len(names) != 2 {
		t.Errorf("%q can leave after one has", names)
	}
	out, errs, code := run(t, "", "cli", "-s", cluster[old].addr, "get", "k")
	if code != 0 || out != "v\n" {
		t.Errorf("%d %s%s", code, out, errs)
	}
}

// lines starts a command and returns its output.
func lines(t *testing.T, cmd *exec.Cmd) <-chan string {
	t.Helper()
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	next := make(chan string, 100)
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer close(next)
		for r := bufio.NewScanner(out); r.Scan(); {
			select {
			case next <- r.Text():
			default: // no more output is needed
			}
		}
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		<-done
		_ = cmd.Wait() // it was killed
	})
	return next
}

func TestLeaderTransferSaysThatShardsStay(t *testing.T) {
	t.Parallel()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"name":"n1","sharded":true,"ordered":{"leader":"n1"},"leader":"n2"}`) // a summary, and the result of a transfer
	}))
	defer s.Close()
	at := s.Listener.Addr().String()
	out, errs, code := run(t, "", "leader", "transfer", "--admin", at)
	if code != 0 || !strings.HasPrefix(out, "n2 leads the metadata group now, but no leader of a shard has moved") || !strings.Contains(out, "stop its controller") {
		t.Errorf("%d %s%s", code, out, errs)
	}
	if out, errs, code := run(t, "", "leader", "--admin", at); code != 0 || out != "n1 is the leader\n" || !strings.Contains(errs, "metadata group") {
		t.Errorf("%d %s%s", code, out, errs)
	}
}
