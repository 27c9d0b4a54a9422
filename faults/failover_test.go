package faults

import (
	"bufio"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune/internal/tests/attunetest"
)

// TestClientsFailOver with the settings that docs/clients.md has for them: one of three
// controllers is killed, and after a few errors each client reads all keys from the others.
func TestClientsFailOver(t *testing.T) {
	beside(t)
	failOver(t, func(s *stage) { s.Nodes[2].Kill() })
}

// libmemcached counts only failed attempts to connect, so its clients stay.
func TestClientsLeaveAControllerWithoutAQuorum(t *testing.T) {
	beside(t)
	failOver(t, func(s *stage) {
		n := s.Nodes[2]
		if out, err := s.attune(n, "fault", "partition", strings.Join(s.Names(n.Name), ","), "--for", "1h"); err != nil {
			t.Fatal(out, err)
		}
		attunetest.Eventually(t, "version fails", func() bool {
			c := memcache.New(n.Listen)
			defer c.Close()
			return strings.Contains(fmt.Sprint(c.Ping()), "no quorum")
		})
	}, "with_pylibmc.py", "memcached.php", "sessions.php")
}

// failOver runs all scripts but some, before and after a fault of the third controller.
func failOver(t *testing.T, fault func(*stage), except ...string) {
	s := start(t, attunetest.ClusterOptions{Level: linearizable, Args: []string{"--enable-faults", "--op-timeout", pick("20s", "1s")}})
	programs := make(map[string]*program) // nil: its library is not installed
	for _, c := range []struct{ script, interpreter, flag, check string }{
		{"with_pylibmc.py", "/usr/bin/python3", "-c", "import pylibmc"},
		{"with_pymemcache.py", "/usr/bin/python3", "-c", "import pymemcache"},
		{"memcached.php", "php", "-r", "exit(class_exists('Memcached') ? 0 : 1);"},
		{"sessions.php", "php", "-r", "exit(class_exists('Memcached') ? 0 : 1);"},
		{"dalli.rb", "ruby", "-e", "require 'dalli'"},
	} {
		if slices.Contains(except, c.script) {
			continue
		}
		programs[c.script] = nil
		if exec.Command(c.interpreter, c.flag, c.check).Run() == nil {
			programs[c.script] = s.startProgram(c.interpreter, "testdata/failover/"+c.script)
		}
	}
	fault(s)
	killed := time.Now()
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
			for _, n := range failed {
				all += n
			}
			// The shortest dead_timeout of the scripts is 5 s, after which a client tries the killed controller again.
			tries := 1 + int(time.Since(killed)/(5*time.Second))
			if len(failed) != 40 || all > 10*tries || min(failed[38], failed[39]) > 0 {
				t.Errorf("keys that could not be read, round by round: %v", failed)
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
