//go:build unix

package main

import (
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

// The steps of "Changing the level" in levels.md, with the keyspaces of the example in config.ini.
func TestStartupFollowsAChangeOfLevel(t *testing.T) {
	t.Parallel()
	dir, ports := clone(t), freePorts(t, 3)
	path := filepath.Join(dir, "config.ini")
	attunetest.WriteFile(t, path, []byte("keyspaces = lock: level=linearizable, img: memory=50%\n"))
	started(t, dir, ports.environ()...)
	show := func() string {
		out, _, _ := run(t, "", "show", "--server", ports.listen(0))
		return out
	}
	const differ = "write the following lines"
	for _, level := range []string{"eventual", "linearizable"} {
		out, errs, code := run(t, "", "keyspace", "set", "", "level="+level, "--admin", ports.addr(9))
		_, lines, found := strings.Cut(out, "bootstraps again:\n")
		if code != 0 || !found {
			t.Fatalf("exit %d: %s%s", code, out, errs)
		}
		attunetest.Eventually(t, "a warning", func() bool { return strings.Contains(show(), "    consistency = "+level+"\n") })
		attunetest.WriteFile(t, path, []byte(lines))
		script(t, dir, "stop.sh n2")
		started(t, dir)
		script(t, dir, "stop.sh")
		if log := textOf(t, filepath.Join(dir, "run/n1.log")); strings.Contains(log, "need a restart") {
			t.Errorf("the log asks for a restart:\n%s", log)
		}
		if out := started(t, dir, ports.environ()...); !strings.Contains(out, level+", as n1") || strings.Contains(out, differ) {
			t.Errorf("after a restart of all:\n%s", out)
		}
	}
}

func TestFileThatContradictsItself(t *testing.T) {
	t.Parallel()
	const keyspaces, holds = `keyspaces = "" level=eventual shards=1` + "\n", "the level eventual, which holds"
	path := file(t, keyspaces+"consistency = linearizable\n")
	if _, errs, code := run(t, "", "serve", "--check", "--config", path); code != 0 || !strings.Contains(errs, holds) {
		t.Errorf("--check: exit %d: %s", code, errs)
	}
	p := startServe(t, "--config", path, "--peer", attunetest.FreeAddr(t), "--gossip", attunetest.FreeAddr(t))
	attunetest.Eventually(t, "a warning in the log", func() bool { return strings.Contains(p.logged(), holds) })
	if out, _, _ := run(t, "", "show", "--server", p.addr); !strings.Contains(out, holds) || !strings.Contains(out, "consistency = eventual\n") {
		t.Errorf("show:\n%s", out)
	}
	p.reload(t, path, keyspaces+"consistency = eventual\n", "settings reloaded")
	if out, _, _ := run(t, "", "show", "--server", p.addr); strings.Contains(out, "WARNING") || strings.Contains(p.logged(), "restart") {
		t.Errorf("after the correction:\n%s%s", out, p.logged())
	}
}

func TestCheckKnowsWhoseDataItIs(t *testing.T) {
	t.Parallel()
	own := []string{"--data-dir", t.TempDir(), "--peer", attunetest.FreeAddr(t), "--gossip", attunetest.FreeAddr(t)}
	p := startServe(t, own...)
	for flag, want := range map[string]string{"--name=n1": "", "--name=n2": "belongs to", "--consistency=eventual": "another consistency level"} {
		_, errs, code := run(t, "", append([]string{"serve", "--check", flag}, own...)...)
		if (code == 0) != (want == "") || !strings.Contains(errs, want) {
			t.Errorf("%s: exit %d: %s", flag, code, errs)
		}
	}
	p.signal(t, syscall.SIGTERM)
	if code := p.wait(t); code != 0 {
		t.Errorf("the checks have disturbed the controller:\n%s", p.logged())
	}
}
