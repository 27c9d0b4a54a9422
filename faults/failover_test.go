package faults

import (
	"bufio"
	"io"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/attunekv/attune/internal/attunetest"
)

// TestClientsFailOver with the settings that docs/clients.md has for them: one of three
// controllers is killed, and after a few errors each client reads all keys from the others.
func TestClientsFailOver(t *testing.T) {
	beside(t)
	s := start(t, attunetest.ClusterOptions{Level: linearizable})
	var servers []string
	for _, n := range s.Nodes {
		servers = append(servers, n.Listen)
	}
	for _, c := range []struct{ script, interpreter, check string }{
		{"with_pylibmc.py", "/usr/bin/python3", "import pylibmc"},
		{"with_pymemcache.py", "/usr/bin/python3", "import pymemcache"},
		{"memcached.php", "php", "exit(class_exists('Memcached') ? 0 : 1);"},
		{"sessions.php", "php", "exit(class_exists('Memcached') ? 0 : 1);"},
		{"dalli.rb", "ruby", "require 'dalli'"},
	} {
		t.Run(c.script, func(t *testing.T) {
			flag := map[string]string{"php": "-r", "ruby": "-e"}[c.interpreter]
			if flag == "" {
				flag = "-c"
			}
			if err := exec.Command(c.interpreter, flag, c.check).Run(); err != nil {
				t.Skip("this client is not installed:", err)
			}
			s.WaitReady(s.Nodes...)
			cmd := exec.CommandContext(t.Context(), c.interpreter, append([]string{"testdata/failover/" + c.script}, servers...)...)
			var said strings.Builder
			cmd.Stderr = &said
			in, err := cmd.StdinPipe()
			if err != nil {
				t.Fatal(err)
			}
			out, err := cmd.StdoutPipe()
			if err != nil {
				t.Fatal(err)
			}
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			lines := bufio.NewScanner(out)
			if !lines.Scan() || lines.Text() != "ready" {
				t.Fatalf("%q, %v\n%s", lines.Text(), cmd.Wait(), &said)
			}
			s.Nodes[2].Kill()
			defer s.Nodes[2].Start()
			if _, err := io.WriteString(in, "\n"); err != nil {
				t.Fatal(err)
			}
			var failed []int
			for lines.Scan() {
				n, err := strconv.Atoi(lines.Text())
				if err != nil {
					t.Error(lines.Text())
				}
				failed = append(failed, n)
			}
			if err := cmd.Wait(); err != nil {
				t.Errorf("%v\n%s", err, &said)
			}
			t.Log("keys that could not be read, round by round:", failed)
			all := 0
			for _, n := range failed {
				all += n
			}
			if len(failed) != 40 || failed[len(failed)-1] != 0 {
				t.Errorf("%d errors in %d rounds", all, len(failed))
			} else if all > 10 {
				slow(t, "%d errors in %d rounds", all, len(failed)) // clients time out, too
			}
		})
	}
}
