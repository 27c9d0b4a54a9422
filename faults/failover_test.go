package faults

import (
	"bufio"
	"io"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/attunekv/attune/internal/tests/attunetest"
)

// TestClientsFailOver with the settings that docs/clients.md has for them: one of three
// controllers is killed, and after a few errors each client reads all keys from the others.
func TestClientsFailOver(t *testing.T) {
	beside(t)
	s := start(t, attunetest.ClusterOptions{Level: linearizable, Args: []string{"--op-timeout", pick("20s", "1s")}})
	programs := make(map[string]*program) // nil: its library is not installed
	for _, c := range []struct{ script, interpreter, flag, check string }{
		{"with_pylibmc.py", "/usr/bin/python3", "-c", "import pylibmc"},
		{"with_pymemcache.py", "/usr/bin/python3", "-c", "import pymemcache"},
		{"memcached.php", "php", "-r", "exit(class_exists('Memcached') ? 0 : 1);"},
		{"sessions.php", "php", "-r", "exit(class_exists('Memcached') ? 0 : 1);"},
		{"dalli.rb", "ruby", "-e", "require 'dalli'"},
	} {
		programs[c.script] = nil
		if exec.Command(c.interpreter, c.flag, c.check).Run() == nil {
			programs[c.script] = s.startProgram(c.interpreter, "testdata/failover/"+c.script)
		}
	}
	s.Nodes[2].Kill()
	for _, p := range programs {
		if p != nil {
			p.in.Close() // it begins to read
		}
	}
	for script, p := range programs {
		t.Run(script, func(t *testing.T) {
			if p == nil {
				t.Skip("this client is not installed")
			}
			failed, all := p.rounds(t), 0
			t.Log("keys that could not be read, round by round:", failed)
			for _, n := range failed {
				all += n
			}
			// If the rounds take long, clients time out, and in some round try the killed controller again.
			if len(failed) != 40 || (failed[38] > 0 && failed[39] > 0) {
				t.Errorf("%d errors in %d rounds", all, len(failed))
			} else if all > 10 || failed[39] > 0 {
				slow(t, "%d errors in %d rounds, %d in the last", all, len(failed), failed[39])
			}
		})
	}
}

// program is a script of testdata/failover that has set its keys, and waits for the end of its input.
type program struct {
	cmd   *exec.Cmd
	in    io.Closer
	lines *bufio.Scanner
	said  strings.Builder
}

func (s *stage) startProgram(interpreter, script string) *program {
	s.t.Helper()
	p := &program{cmd: exec.CommandContext(s.t.Context(), interpreter, script)}
	for _, n := range s.Nodes {
		p.cmd.Args = append(p.cmd.Args, n.Listen)
	}
	p.cmd.Stderr = &p.said
	in, err := p.cmd.StdinPipe()
	if err != nil {
		s.t.Fatal(err)
	}
	out, err := p.cmd.StdoutPipe()
	if err != nil {
		s.t.Fatal(err)
	}
	if err := p.cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	p.in, p.lines = in, bufio.NewScanner(out)
	if !p.lines.Scan() || p.lines.Text() != "ready" {
		s.t.Fatalf("%s: %q, %v\n%s", script, p.lines.Text(), p.cmd.Wait(), &p.said)
	}
	return p
}

// rounds waits for the end of the program, and returns how many keys it could not read in each round.
func (p *program) rounds(t *testing.T) (failed []int) {
	for p.lines.Scan() {
		n, err := strconv.Atoi(p.lines.Text())
		if err != nil {
			t.Error(p.lines.Text())
		}
		failed = append(failed, n)
	}
	if err := p.cmd.Wait(); err != nil {
		t.Errorf("%v\n%s", err, &p.said)
	}
	return failed
}
