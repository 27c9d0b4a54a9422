//go:build linux

package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

// The survivor of two crashes starts over in its process, and must then still follow its file and its signals.
func TestSurvivorStartsOverInItsProcess(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	addr := func(machine, port int) string { return fmt.Sprint(s.net, machine, ":", port) }
	file := filepath.Join(t.TempDir(), "config.ini")
	configure := func(maxConns int) {
		text := fmt.Sprintf("join = %s,%s,%s\nmax-conns = %d\n", addr(1, 7946), addr(2, 7946), addr(3, 7946), maxConns)
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	start := func(machine int) *exec.Cmd {
		cmd := exec.Command(attune, "serve", "--config", file, "--name", fmt.Sprint("n", machine), "--op-timeout", opTimeout,
			"--listen", addr(machine, 11211), "--admin", addr(machine, 9090), "--peer", addr(machine, 7400), "--gossip", addr(machine, 7946))
		cmd.Stderr = t.Output()
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() }) // it may have exited
		return cmd
	}
	awaitAnswer := func(machine int, want string, command ...string) {
		t.Helper()
		attunetest.Eventually(t, fmt.Sprint(command, " prints ", want), func() bool {
			out, errs, _ := run(t, "", append(command, "-s", addr(machine, 11211))...)
			return strings.Contains(strings.Join(strings.Fields(out+errs), " "), want)
		})
	}

	configure(111)
	survivor, crashing := start(1), []*exec.Cmd{start(2), start(3)}
	for machine := 1; machine <= 3; machine++ {
		awaitAnswer(machine, "STORED", "set", "k", "v")
	}
	dial(t, "tcp", addr(1, 11211)) // an idle client must not keep the survivor in its old cluster
	configure(222)
	awaitAnswer(1, "maxconns 222", "stats", "settings")
	for _, cmd := range crashing {
		_ = cmd.Process.Kill() // Wait reports the same
	}
	for i, cmd := range crashing {
		_ = cmd.Wait() // it was killed
		start(i + 2)
	}
	for machine := 1; machine <= 3; machine++ {
		awaitAnswer(machine, "NOT_FOUND", "get", "k")
	}
	awaitAnswer(1, "maxconns 222", "stats", "settings")
	configure(333)
	awaitAnswer(1, "maxconns 333", "stats", "settings")
	if err := survivor.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := survivor.Wait(); err != nil {
		t.Errorf("the stop of the survivor: %v", err)
	}
}
