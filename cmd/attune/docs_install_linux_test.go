package main

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/attunekv/attune/internal/resource/limits"
	"github.com/attunekv/attune/test/attunetest"
)

// The machines of docs/topics/by-hand.md are loopback addresses here. This machine has all of them, so each controller is
// given its name. TestRelease runs the same blocks as a service, with the user of the package.
func TestOneFileForAllMachines(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip(err)
	}
	const page = "docs/guide/install.md"
	s, text := newStage(t), markedBlock(t, page, "the file of all machines")
	if lines := strings.Count(text, "\n"); lines > 8 {
		t.Errorf("the file has %d lines", lines)
	}
	s.run(t, markedBlock(t, "docs/topics/by-hand.md", "the secrets"))
	var machines [][]string // their environments
	start := func(host string) {
		path := file(t, strings.NewReplacer("10.0.0.", s.net, "/etc/attune", s.dir, "/var/lib/attune", t.TempDir()).Replace(text))
		environ := []string{"ATTUNE_CONFIG=" + path, "ATTUNE_NAME=" + s.net + host}
		cmd := exec.CommandContext(t.Context(), attune, "serve", "--op-timeout", opTimeout)
		cmd.Env, cmd.Stderr = environ, t.Output()
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { cmd.Wait() })
		machines = append(machines, environ)
	}
	want := func(machine int, line, want string) {
		t.Helper()
		attunetest.Eventually(t, "the controller is ready", func() bool {
			_, _, code := runWith(t, machines[machine], "", "ready")
			return code == 0
		})
		if out, errs, _ := runWith(t, machines[machine], "", strings.Fields(line)...); !strings.Contains(out, want) {
			t.Errorf("%s: %s%s", line, out, errs)
		}
	}
	for i := range 3 {
		start(fmt.Sprint(i + 1))
	}
	want(0, "set greeting hello", "STORED")
	want(1, "show", "tls:"+s.net+"2:8000")
	want(2, "explain greeting", s.net+"1")

	// The recipes for a restart and a backup need no further flags in this cluster.
	for _, line := range inTheManual(t, `(?m)^(?:until )?attune (ready --filled[^;\n]*|snapshot save /[^#\n]*)`) {
		if strings.Contains(line, "--server 10.0.0.1:11211") {
			continue // TestRestartingAClusterOfAttuneMemcached runs this recipe in the cluster that it is for
		}
		args := strings.Fields(strings.NewReplacer("10.0.0.", s.net, "/backup", s.dir).Replace(line))
		if _, errs, code := runWith(t, machines[0], "", args...); code != 0 {
			t.Errorf("%s: %s", line, errs)
		}
	}

	s.run(t, "attune certs 10.0.0.4\n")
	text = strings.Replace(text, "10.0.0.3", "10.0.0.3,10.0.0.4", 1)
	start("4")
	want(3, "get greeting", "hello")
}

func TestMemoryLimitAboveTheMachineGetsAWarning(t *testing.T) {
	t.Parallel()
	for limit, warns := range map[string]bool{"2048GiB": limits.MachineMemory() <= 2048<<30, "64MiB": false} {
		_, errs, code := run(t, "", "serve", "--check", "--memory-limit", limit)
		if code != 0 || strings.Contains(errs, "too much for this machine") != warns {
			t.Errorf("%s: exit %d: %s", limit, code, errs)
		}
	}
}
