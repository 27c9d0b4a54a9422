//go:build unix

package main

import (
	"cmp"
	"context"
	"debug/buildinfo"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/testbed"
	"github.com/attunekv/attune/test/attunetest"
)

// clone copies the files that startup.sh needs into a separate directory.
func clone(t *testing.T) string {
	t.Helper()
	for _, tool := range []string{"bash", "go"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skip("needs " + tool)
		}
	}
	const root = "../.."
	dir := t.TempDir()
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(root, path)
		if err != nil {
			return err
		}
		name := d.Name()
		if rel == ".git" { // in a work tree it is a file, which would make git in the copy use the repository
			if d.IsDir() {
				return filepath.SkipDir
			}
			return nil
		}
		if d.IsDir() {
			if rel == "bin" || rel == "run" || name == "testdata" || name == "docs" || (rel != "." && name[0] == '.') {
				return filepath.SkipDir
			}
			return os.MkdirAll(filepath.Join(dir, rel), 0o755)
		}
		if strings.HasSuffix(name, "_test.go") {
			return nil
		}
		raw, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		attunetest.WriteFile(t, filepath.Join(dir, rel), raw)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// script runs a script of dir, such as "stop.sh n2", and returns what it printed and its exit code.
// It has the [fakeTools], unless environ has another PATH.
func script(t *testing.T, dir, name string, environ ...string) (output string, code int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), 15*time.Minute) // the script builds, and Cleanup runs it too
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", strings.Fields(name)...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "ATTUNE_OP_TIMEOUT="+opTimeout, fakeTools(t))
	cmd.Env = append(cmd.Env, environ...)
	out := filepath.Join(t.TempDir(), "out") // a pipe would stay open in the processes that startup.sh starts
	f, err := os.Create(out)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	cmd.Stdout, cmd.Stderr = f, f
	err = cmd.Run()
	raw, readErr := os.ReadFile(out)
	var exit *exec.ExitError
	if (err != nil && !errors.As(err, &exit)) || readErr != nil {
		t.Fatal(err, readErr)
	}
	return string(raw), cmd.ProcessState.ExitCode()
}

// started runs startup.sh, and stops its processes at the end of the test.
func started(t *testing.T, dir string, environ ...string) string {
	t.Helper()
	t.Cleanup(func() { script(t, dir, "stop.sh") })
	out, code := script(t, dir, "startup.sh", environ...)
	if code != 0 {
		t.Fatalf("startup.sh: exit %d:\n%s", code, out)
	}
	return out
}

// closed reports whether addr has no listener.
func closed(addr string) bool {
	c, err := net.Dial("tcp", addr)
	if err != nil {
		return true
	}
	c.Close()
	return false
}

// scriptPorts are the ports of n controllers that startup.sh starts.
type scriptPorts struct{ n, base int }

// freePorts returns unused ones.
func freePorts(t *testing.T, n int) scriptPorts {
	t.Helper()
	base, err := testbed.FreePorts("127.0.0.1", 4*n)
	if err != nil {
		t.Fatal(err)
	}
	return scriptPorts{n, base}
}

func (p scriptPorts) addr(offset int) string { return fmt.Sprintf("127.0.0.1:%d", p.base+offset) }
func (p scriptPorts) listen(node int) string { return p.addr(node) }
func (p scriptPorts) environ() []string {
	return []string{
		fmt.Sprintf("PORT=%d", p.base), fmt.Sprintf("PEER=%d", p.base+p.n),
		fmt.Sprintf("GOSSIP=%d", p.base+2*p.n), fmt.Sprintf("ADMIN=%d", p.base+3*p.n),
	}
}

// closed fails the test if one of the ports has a listener.
func (p scriptPorts) closed(t *testing.T) {
	t.Helper()
	for port := range 4 * p.n {
		if !closed(p.addr(port)) {
			t.Errorf("a process still listens on %s", p.addr(port))
		}
	}
}

// sortedLines returns the lines of out, in an order that does not depend on timing.
func sortedLines(out string) string {
	lines := strings.SplitAfter(out, "\n")
	slices.Sort(lines)
	return strings.Join(lines, "")
}

const threeStopped = "n1 stopped\nn2 stopped\nn3 stopped\n"

func TestStartupAndStop(t *testing.T) {
	t.Parallel()
	dir, ports := clone(t), freePorts(t, 3)
	out := started(t, dir, ports.environ()...)
	if n := strings.Count(out, "   ready   "); n != 3 || !strings.Contains(out, "linearizable, as n1 sees it: ok") {
		t.Errorf("startup.sh shows a cluster with %d controllers ready, want 3:\n%s", n, out)
	}

	// Each controller has its share of the cores.
	cores, err := exec.Command("getconf", "_NPROCESSORS_ONLN").Output()
	if err != nil {
		t.Fatal(err)
	}
	online, _ := strconv.Atoi(strings.TrimSpace(string(cores)))
	share := cmp.Or(os.Getenv("GOMAXPROCS"), strconv.Itoa(max(online/3, 1)))
	if page := (&process{admin: ports.addr(3 * ports.n)}).get(t, "/metrics"); !strings.Contains(page, "\ngo_sched_gomaxprocs_threads "+share+"\n") {
		t.Errorf("a controller of three, on %d cores, does not use %s", online, share)
	}

	// The printed commands work unchanged, each on another controller.
	var printed []string
	for _, m := range regexp.MustCompile(`(?m)^  (bin/attune cli .* (?:set|get) .*?) +(?:one command|and another, of another controller)$`).FindAllStringSubmatch(out, -1) {
		printed = append(printed, m[1])
	}
	if len(printed) != 2 || !strings.Contains(printed[0], ports.listen(0)) || !strings.Contains(printed[1], ports.listen(2)) {
		t.Fatalf("startup.sh prints commands %q, want a set to the first controller and a get from the last, in\n%s", printed, out)
	}
	for i, want := range []string{"STORED\n", "hello\n"} {
		cmd := exec.CommandContext(t.Context(), "bash", "-c", printed[i])
		cmd.Dir = dir
		if got, err := cmd.CombinedOutput(); string(got) != want || err != nil {
			t.Errorf("%s: %q, %v, want %q", printed[i], got, err, want)
		}
	}

	// A second start does not affect the first, even with other settings.
	for _, more := range [][]string{nil, {"CONSISTENCY=eventual"}} {
		if out, code := script(t, dir, "startup.sh", append(ports.environ(), more...)...); code != 1 || !strings.Contains(out, "runs already") {
			t.Errorf("a second startup.sh %q: exit %d:\n%s", more, code, out)
		}
	}
	for i := range 3 {
		if closed(ports.listen(i)) {
			t.Fatalf("the second startup.sh stopped n%d", i+1)
		}
	}

	// After a crash, a start adds the missing controllers, and does not affect the others and
	// their data.
	others := func() string {
		var all string
		for _, name := range []string{"n1", "n3"} {
			raw, err := os.ReadFile(filepath.Join(dir, "run", name+".pid"))
			if err != nil {
				t.Fatal(err)
			}
			if _, err := strconv.Atoi(strings.TrimSpace(string(raw))); err != nil {
				t.Errorf("kill would get more than a pid from %s.pid: %q", name, raw)
			}
			all += string(raw)
		}
		return all
	}
	before := others()
	if out, code := script(t, dir, "stop.sh n2"); code != 0 || out != "n2 stopped\n" || !closed(ports.listen(1)) {
		t.Errorf("stop.sh n2: exit %d, %q", code, out)
	}
	if out := started(t, dir, ports.environ()...); !strings.Contains(out, "running already: n1 n3;") || strings.Count(out, "   ready   ") != 3 || others() != before {
		t.Errorf("startup.sh without n2 prints\n%s", out)
	}
	if out, errs, code := run(t, "", "cli", "--server", ports.listen(1), "get", "greeting"); out != "hello\n" {
		t.Errorf("n2 was started again, and a get prints %q %q, exit %d", out, errs, code)
	}

	if out, code := script(t, dir, "stop.sh"); code != 0 || sortedLines(out) != threeStopped {
		t.Errorf("stop.sh: exit %d, %q", code, out)
	}
	ports.closed(t)
	if out, code := script(t, dir, "stop.sh"); code != 0 || out != "" {
		t.Errorf("stop.sh with nothing to stop: exit %d, %q", code, out)
	}
}

// compiling is held by tests in which startup.sh has the real go: side by side, each would compile
// the same packages.
var compiling sync.Mutex

// An installed attune is started if it has the version of the tree.
func TestStartupInstalled(t *testing.T) {
	t.Parallel()
	compiling.Lock()
	defer compiling.Unlock()
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("needs git")
	}
	dir, ports, installed := clone(t), freePorts(t, 1), t.TempDir()
	if err := os.Symlink(attune, filepath.Join(installed, "attune")); err != nil {
		t.Fatal(err)
	}
	tag := func(version string) {
		for _, args := range [][]string{{"init", "-q"}, {"add", "."}, {"-c", "user.name=t", "-c", "user.email=t@localhost", "commit", "-qm", version, "--allow-empty"}, {"tag", version}} {
			cmd := exec.Command("git", args...)
			cmd.Dir, cmd.Env = dir, append(os.Environ(), "GIT_DIR="+filepath.Join(dir, ".git"))
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("git %q: %v\n%s", args, err, out)
			}
		}
	}
	environ := append(ports.environ(), "NODES=1", "PATH="+installed+":"+os.Getenv("PATH"))
	for _, c := range []struct{ version, says string }{
		{"v1.2.3-test", "starting " + installed + "/attune, which is v1.2.3-test\n"},
		{"v1.2.4-test", "building bin/attune"},
		{"", "bin/attune is v1.2.4-test already\n"},
	} {
		if c.version != "" {
			tag(c.version)
		}
		if out := started(t, dir, environ...); !strings.HasPrefix(out, c.says) {
			t.Errorf("startup.sh at %s prints\n%s\nwant %q first", c.version, out, c.says)
		}
		if out, code := script(t, dir, "stop.sh"); code != 0 || out != "n1 stopped\n" {
			t.Errorf("stop.sh: exit %d, %q", code, out)
		}
	}
	if _, err := os.Stat(attune); err != nil {
		t.Error("the installed program was replaced: ", err)
	}
}

// With DATA a cluster that was stopped restarts with its items; without, it is a new one. The
// ordered levels can use each other's data.
func TestStartupKeepsData(t *testing.T) {
	t.Parallel()
	dir, ports := clone(t), freePorts(t, 3)
	get := func(want string) (out string) {
		// At some levels the last controller receives the value a little later.
		for end := time.Now().Add(patience); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
			out, _, _ = run(t, "", "cli", "--server", ports.listen(2), "get", "k")
			if out == want || want == "" {
				break
			}
		}
		return out
	}
	for i, start := range []struct {
		environ []string
		level   string
		holds   string
	}{
		{[]string{"DATA=data"}, "linearizable", ""},
		{[]string{"DATA=data", "CONSISTENCY=sequential"}, "sequential", "kept\n"},
		{nil, "linearizable", ""},
		{[]string{"DATA=other", "CONSISTENCY=eventual"}, "eventual", ""},
		{[]string{"DATA=other", "CONSISTENCY=eventual"}, "eventual", "kept\n"},
		{[]string{"CONSISTENCY=causal"}, "causal", ""},
	} {
		out := started(t, dir, append(ports.environ(), start.environ...)...)
		if !strings.Contains(out, start.level+", as n1 sees it: ok") {
			t.Errorf("start %d: want level %s, have\n%s", i, start.level, out)
		}
		if have := get(start.holds); have != start.holds {
			t.Errorf("start %d with %q: the key holds %q, want %q", i, start.environ, have, start.holds)
		}
		if out, errs, code := run(t, "", "cli", "--server", ports.listen(0), "set", "k", "kept"); code != 0 {
			t.Errorf("set: %s%s", out, errs)
		}
		if out, code := script(t, dir, "stop.sh"); code != 0 || sortedLines(out) != threeStopped {
			t.Errorf("stop.sh: exit %d, %q", code, out)
		}
	}
	kept, _ := filepath.Glob(filepath.Join(dir, "data", "n*", "state-*"))
	if len(kept) != 3 {
		t.Errorf("DATA=data has states %q, want one of each controller", kept)
	}
	// The data of a level with another engine is not changed.
	out, code := script(t, dir, "startup.sh", append(ports.environ(), "DATA=data", "CONSISTENCY=eventual")...)
	// Which file is reported first depends on timing.
	if code != 1 || !strings.Contains(out, " did not start: ") || !strings.Contains(out, "at another consistency level") {
		t.Errorf("eventual in the directory of another engine: exit %d\n%s", code, out)
	}
	if left, _ := filepath.Glob(filepath.Join(dir, "data", "n*", "state-*")); !slices.Equal(left, kept) {
		t.Errorf("it left %q of %q", left, kept)
	}
}

// At the levels without a leader, a write to one controller soon reaches the others.
func TestStartupGossip(t *testing.T) {
	t.Parallel()
	dir := clone(t)
	for _, level := range []string{"causal", "eventual"} {
		t.Run(level, func(t *testing.T) {
			ports := freePorts(t, 3)
			out := started(t, dir, append(ports.environ(), "CONSISTENCY="+level)...)
			if n := strings.Count(out, "   ready   "); n != 3 || !strings.Contains(out, level+", as n1 sees it: ok\nwrites: local 0, ") {
				t.Errorf("startup.sh shows a cluster with %d controllers ready, want 3:\n%s", n, out)
			}
			if out, errs, code := run(t, "", "cli", "--server", ports.listen(0), "set", "k", "v"); code != 0 {
				t.Errorf("set: %s%s", out, errs)
			}
			attunetest.Eventually(t, "the last controller has it", func() bool {
				out, _, _ := run(t, "", "cli", "--server", ports.listen(2), "get", "k")
				return out == "v\n"
			})
			attunetest.Eventually(t, "the first knows that they are equal", func() bool {
				out, _, _ := run(t, "", "show", "--server", ports.listen(0))
				return strings.Count(out, "   ready   equal   ") == 2
			})
			if out, code := script(t, dir, "stop.sh"); code != 0 || sortedLines(out) != threeStopped {
				t.Errorf("stop.sh: exit %d, %q", code, out)
			}
			ports.closed(t)
		})
	}
}

// A single controller is a valid cluster only at the ordered levels, and invalid settings are
// rejected before anything is started.
func TestStartupAlone(t *testing.T) {
	t.Parallel()
	dir, ports := clone(t), freePorts(t, 1)
	for _, refused := range []struct{ environ, why string }{
		{"BACKEND=redis", "embedded, memcached, valkey or pebble, not redis"},
		{"BACKEND=pebble", "say where, as in DATA=data"},
		{"NODES=some", "1 to 99, not some"},
		{"CONSISTENCY=strict NODES=1", `unknown consistency level "strict"`},
	} {
		out, code := script(t, dir, "startup.sh", append(ports.environ(), strings.Fields(refused.environ)...)...)
		if code != 1 || !strings.Contains(out, refused.why) {
			t.Errorf("%s: exit %d, want 1 and %q:\n%s", refused.environ, code, refused.why, out)
		}
		if left, _ := filepath.Glob(filepath.Join(dir, "run", "*.pid")); left != nil {
			t.Errorf("%s left behind: %q", refused.environ, left)
		}
	}
	for environ, shown := range map[string]string{
		"CONSISTENCY=eventual":           "eventual, as n1 sees it: ok\nsingle controller\n",
		"CONSISTENCY=causal":             "causal, as n1 sees it: ok\nsingle controller\n",
		"CONSISTENCY=eventual DATA=data": "eventual, as n1 sees it: ok\nwrites: local ",
	} {
		out := started(t, dir, append(append(ports.environ(), "NODES=1"), strings.Fields(environ)...)...)
		if !strings.Contains(out, shown) || strings.Contains(out, "another controller") {
			t.Errorf("startup.sh of one controller with %s prints\n%s", environ, out)
		}
		if out, code := script(t, dir, "stop.sh"); code != 0 || out != "n1 stopped\n" {
			t.Errorf("stop.sh: exit %d, %q", code, out)
		}
		ports.closed(t)
	}
}

// The program that a plain startup.sh builds has all backends.
func TestStartupBuildsAllBackends(t *testing.T) {
	t.Parallel()
	compiling.Lock()
	defer compiling.Unlock()
	dir, ports := clone(t), freePorts(t, 1)
	environ := append(ports.environ(), "NODES=1", "CONSISTENCY=eventual")
	started(t, dir, append(environ, "PATH="+os.Getenv("PATH"))...)
	script(t, dir, "stop.sh")
	built, err := buildinfo.ReadFile(filepath.Join(dir, "bin", "attune"))
	if err != nil {
		t.Fatal(err)
	}
	for _, library := range []string{"github.com/cockroachdb/pebble", "github.com/valkey-io/valkey-go"} {
		if !slices.ContainsFunc(built.Deps, func(m *debug.Module) bool { return strings.HasPrefix(m.Path, library) }) {
			t.Errorf("the program lacks %s", library)
		}
	}
}

// A failed start prints the reason and leaves no process running, and neither script mistakes a
// foreign server for its own.
func TestStartupBesideAStranger(t *testing.T) {
	t.Parallel()
	dir, ports := clone(t), freePorts(t, 3)
	stranger := startServe(t, "--listen", ports.listen(1))
	out, code := script(t, dir, "startup.sh", ports.environ()...)
	if code != 1 || !strings.Contains(out, "n2 did not start") || !strings.Contains(out, "address already in use") {
		t.Errorf("startup.sh on a port in use: exit %d:\n%s", code, out)
	}
	if left, _ := filepath.Glob(filepath.Join(dir, "run", "*.pid")); left != nil {
		t.Errorf("left behind: %q", left)
	}
	for _, i := range []int{0, 2} {
		if !closed(ports.listen(i)) {
			t.Errorf("a start that failed left n%d running", i+1)
		}
	}

	// The id of an exited process may have been reused.
	pid := fmt.Sprintf("%d\nbin/attune serve --config config.ini --name n1\n", stranger.Process.Pid)
	if err := os.WriteFile(filepath.Join(dir, "run", "n1.pid"), []byte(pid), 0o644); err != nil {
		t.Fatal(err)
	}
	if out, code := script(t, dir, "stop.sh"); code != 0 || out != "n1 was not running\n" {
		t.Errorf("stop.sh with the number of a stranger: exit %d, %q", code, out)
	}
	if closed(stranger.addr) {
		t.Error("stop.sh ended a stranger")
	}
}

// fakeTools returns a PATH in which go build copies the program under test, as linking it again
// takes seconds, and in which docker fails, so that memcacheds are local processes.
func fakeTools(t *testing.T) string {
	t.Helper()
	bin := t.TempDir()
	for name, text := range map[string]string{
		"go":     `[ "$1" = build ] || exit; while [ "$1" != -o ]; do shift; done; mkdir -p bin; rm -f "$2"; cp ` + attune + ` "$2"`,
		"docker": "exit 1",
	} {
		attunetest.WriteFile(t, filepath.Join(bin, name), []byte("#!/bin/sh\n"+text+"\n"))
	}
	return "PATH=" + bin + ":" + os.Getenv("PATH")
}

func TestKeyOfTheReadmeSurvivesAKill(t *testing.T) {
	t.Parallel()
	dir, ports := clone(t), freePorts(t, 3)
	started(t, dir, ports.environ()...)
	local := strings.NewReplacer("sudo ", "# ", "127.0.0.1:8000", ports.listen(0), "127.0.0.1:8001", ports.listen(1))
	follow := func(block, want string) {
		t.Helper()
		attunetest.WriteFile(t, filepath.Join(dir, "readme.sh"), []byte("set -e\n"+local.Replace(markedBlock(t, "README.md", block))))
		if out, code := script(t, dir, "readme.sh"); code != 0 || !strings.HasPrefix(out, want) {
			t.Fatalf("%s: exit %d:\n%s", block, code, out)
		}
	}
	follow("survives", "STORED\n3 books\n")
	if exec.Command("/usr/bin/python3", "-c", "import pymemcache").Run() != nil {
		t.Skip("the rest needs the package python3-pymemcache")
	}
	follow("ordinary client", "b'3 books'\n")

	// The client of the README is left out, as a busy machine can delay an election beyond the time for which the proxy waits.
	proxy := attunetest.FreeAddr(t)
	lines := strings.Split(markedBlock(t, "README.md", "kills"), "\n")
	do := func(line string) {
		t.Helper()
		attunetest.WriteFile(t, filepath.Join(dir, "readme.sh"), []byte("set -e\n"+strings.Replace(line, "11211", proxy[len("127.0.0.1:"):], 1)))
		if out, code := script(t, dir, "readme.sh"); code != 0 {
			t.Fatalf("%s: exit %d:\n%s", line, code, out)
		}
	}
	do(lines[0])
	c := dial(t, "tcp", proxy)
	c.send("set visits 0 0 1\r\n0\r\n")
	c.expect("STORED\r\n")
	restarts := slices.IndexFunc(lines, func(line string) bool { return strings.HasPrefix(line, "for n in") })
	loop := strings.Join(lines[restarts:slices.Index(lines, "done")+1], "\n")
	do(strings.NewReplacer("sleep 3", "sleep 1", "8000", fmt.Sprint(ports.base)).Replace(loop))
	c.SetDeadline(time.Now().Add(attunetest.Patience))
	c.send("incr visits 1\r\n")
	c.expect("1\r\n")
}

func TestStartupWithMemcached(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("memcached"); err != nil {
		t.Skip("needs memcached")
	}
	servers := []string{"127.0.0.1:11201", "127.0.0.1:11202", "127.0.0.1:11203"}
	for _, s := range servers {
		if !closed(s) {
			t.Skip("another process listens on " + s)
		}
	}
	dir, ports := clone(t), freePorts(t, 3)
	environ := append(ports.environ(), "BACKEND=memcached")
	// The fake docker fails, so the servers are local ones.
	attunetest.WriteFile(t, filepath.Join(dir, "readme.sh"), []byte(markedBlock(t, "README.md", "over memcached")))
	t.Cleanup(func() { script(t, dir, "stop.sh") })
	if out, code := script(t, dir, "readme.sh", ports.environ()...); code != 0 || !strings.Contains(out, "linearizable, as n1") || !strings.Contains(out, "Values are in memcached") {
		t.Fatalf("the steps of the README: exit %d:\n%s", code, out)
	}
	script(t, dir, "stop.sh memcached-11202")
	if out := started(t, dir); closed(servers[1]) {
		t.Fatalf("a plain startup.sh has not started the server again:\n%s", out)
	}

	c := dial(t, "tcp", ports.listen(0))
	c.send("set k 0 0 5\r\nhello\r\nget k\r\n")
	c.expect("STORED\r\nVALUE k 0 5\r\nhello\r\nEND\r\n")
	// A write is acknowledged by a quorum, and written to the backends later.
	for _, s := range servers {
		m := dial(t, "tcp", s)
		attunetest.Eventually(t, s+" holds the value", func() bool {
			m.send("get k\r\n")
			line := make([]byte, 3)
			if _, err := io.ReadFull(m, line); err != nil {
				t.Fatal(err)
			}
			if string(line) == "END" {
				m.expect("\r\n")
				return false
			}
			return string(line) == "VAL"
		})
	}

	out, code := script(t, dir, "stop.sh")
	want := "memcached-11201 stopped\nmemcached-11202 stopped\nmemcached-11203 stopped\n" + threeStopped
	if code != 0 || sortedLines(out) != want {
		t.Errorf("stop.sh: exit %d, %q", code, out)
	}
	for _, s := range servers {
		if !closed(s) {
			t.Errorf("stop.sh left a process listening on %s", s)
		}
	}

	// One port is in use: all started servers are stopped, and no controller is started.
	l, err := net.Listen("tcp", servers[1])
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if out, code := script(t, dir, "startup.sh", environ...); code != 1 || !strings.Contains(out, "memcached-11202 did not start") {
		t.Errorf("startup.sh with a memcached port in use: exit %d:\n%s", code, out)
	}
	if !closed(servers[0]) || !closed(servers[2]) {
		t.Error("a start that failed left memcached servers behind")
	}
	ports.closed(t)
}

func TestStartupHonoursConfigAndArguments(t *testing.T) {
	t.Parallel()
	dir, ports := clone(t), freePorts(t, 2)
	t.Cleanup(func() { script(t, dir, "stop.sh") })
	edits := fmt.Sprintf("\ufeffconsistency = \"Causal\" # for now\r\n listen=%s\r\nexpect = 2\npeer = %s\ngossip = %s\nadmin = %s\n",
		ports.listen(0), ports.addr(2), ports.addr(4), ports.addr(6))
	attunetest.WriteFile(t, filepath.Join(dir, "config.ini"), []byte(edits+textOf(t, shippedConfig)))
	for line, level := range map[string]string{"startup.sh": "causal", "startup.sh -cons eventual": "eventual"} {
		out, code := script(t, dir, line)
		if code != 0 || !strings.Contains(out, level+", as n1") || !strings.Contains(out, "Values are in the memory") || closed(ports.listen(1)) {
			t.Errorf("%s: exit %d:\n%s", line, code, out)
		}
		script(t, dir, "stop.sh")
	}
	for _, c := range []struct {
		args, config, want string
		code               int
	}{
		{"--help", "", "BACKEND=memcached ./startup.sh", 0},
		{"-cons", "", "needs a level", 1},
		{"NODES=5", "", "variables in front", 1},
		{"", "listen = unix:/run/attune.sock", "want one host:port", 1},
		{"", "name = cache", "comment it out", 1},
		{"", "data-dir = data", "DATA=data ./startup.sh", 1},
		{"", "backend = pebble://" + dir, "BACKEND=pebble", 1},
	} {
		attunetest.WriteFile(t, filepath.Join(dir, "config.ini"), []byte(c.config))
		if out, code := script(t, dir, "startup.sh "+c.args, ports.environ()...); code != c.code || !strings.Contains(out, c.want) {
			t.Errorf("%+v: exit %d:\n%s", c, code, out)
		}
		ports.closed(t)
	}
}

// It is not parallel, as TestStartupWithMemcached has the same ports.
func TestStartupWithContainers(t *testing.T) {
	attunetest.NeedDocker(t)
	for _, s := range []string{"127.0.0.1:11201", "127.0.0.1:11202", "127.0.0.1:11203"} {
		if !closed(s) {
			t.Skip("another process listens on " + s)
		}
	}
	dir, ports, tools := clone(t), freePorts(t, 3), fakeTools(t)
	fakes := filepath.SplitList(strings.TrimPrefix(tools, "PATH="))[0]
	if err := os.Remove(filepath.Join(fakes, "docker")); err != nil {
		t.Fatal(err)
	}
	environ := []string{tools, "MEMCACHED_IMAGE=" + attunetest.MemcachedImage(t), fmt.Sprint("COMPOSE_PROJECT_NAME=startup-", os.Getpid())}
	compose := strings.Join(attunetest.Compose(t), " ")
	steps := func(text, want string, more ...string) {
		t.Helper()
		attunetest.WriteFile(t, filepath.Join(dir, "steps.sh"), []byte(strings.ReplaceAll(text, "docker compose", compose)))
		if out, code := script(t, dir, "steps.sh", slices.Concat(environ, more)...); code != 0 || !strings.Contains(out, want) {
			t.Fatalf("%s: exit %d, want %q:\n%s", text, code, want, out)
		}
	}
	defer steps("./stop.sh; docker compose down -t 1", "")
	steps(markedBlock(t, "README.md", "over memcached"), "three containers", ports.environ()...)
	steps("docker compose kill memcached2; ./startup.sh", "three containers")
	steps("bin/attune set k v -s "+ports.listen(1)+" && bin/attune cli -s 127.0.0.1:11202 version", "STORED")
}
