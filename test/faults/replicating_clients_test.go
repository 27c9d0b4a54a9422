package faults

import (
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

// These tests hold what docs/topics/clients.md says of clients that take each address for a separate cache.

// runClient runs a script of testdata/replicating with the addresses of all controllers, and returns its output.
func (s *stage) runClient(interpreter, script string) string {
	cmd := exec.CommandContext(s.t.Context(), interpreter, "testdata/replicating/"+script)
	for _, n := range s.Nodes {
		cmd.Args = append(cmd.Args, n.Listen)
	}
	out, err := cmd.CombinedOutput()
	if err != nil {
		s.t.Errorf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

func TestPHPSessionsWithoutRedundancy(t *testing.T) {
	if exec.Command("php", "-r", "exit(class_exists('Memcache') ? 0 : 1);").Run() != nil {
		t.Skip("PHP's extension memcache is not installed")
	}
	beside(t)
	s := start(t, attunetest.ClusterOptions{Level: linearizable, Args: []string{"--op-timeout", "20s"}})
	counts := make([]string, 4)
	var workers sync.WaitGroup
	for i := range counts {
		workers.Go(func() { counts[i] = s.runClient("php", "sessions.php") })
	}
	workers.Wait()
	if !slices.Contains(counts, "200") {
		t.Errorf("the workers have counted to %q of 200 requests", counts)
	}
}

func TestPythonClientsWithSeveralAddresses(t *testing.T) {
	const python = "/usr/bin/python3"
	if exec.Command(python, "-c", "import memcache, pymemcache").Run() != nil {
		t.Skip("python-memcached or pymemcache is not installed")
	}
	beside(t)
	users := filepath.Join(t.TempDir(), "users")
	attunetest.WriteFile(t, users, []byte("user:password\n"))
	for _, c := range []struct{ name, script, flag, want string }{
		{"a reconnect flushes", "reconnect.py", "--disable-flush-all=false", "None"},
		{"unless that is disabled", "reconnect.py", "--disable-flush-all=true", "kept"},
		{"a login reaches one controller", "login.py", "--auth-file=" + users, "1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := start(t, attunetest.ClusterOptions{Level: linearizable, Args: []string{"--op-timeout", "20s", c.flag}})
			if got := s.runClient(python, c.script); got != c.want {
				t.Errorf("%s prints %q, want %q", c.script, got, c.want)
			}
		})
	}
}
