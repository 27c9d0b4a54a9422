//go:build unix

package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/cmd/attune/internal/lab"
	"github.com/attunekv/attune/lab/history/broken"
	"github.com/attunekv/attune/lab/testbed"
	"github.com/attunekv/attune/lab/verify"
	"github.com/attunekv/attune/test/attunetest"
)

// verifyRun runs attune verify without a timeout, and returns its output and its report.
func verifyRun(t *testing.T, args ...string) (out string, code int, report verify.Report) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "report.json")
	cmd := exec.CommandContext(t.Context(), attune, append([]string{"verify", "--json", file}, args...)...)
	text, _ := cmd.CombinedOutput() // the exit code has the result
	raw, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(raw, &report)
	}
	if err != nil {
		t.Fatalf("attune verify %q: %v, and %v\n%s", args, cmd.ProcessState, err, text)
	}
	return string(text), cmd.ProcessState.ExitCode(), report
}

// A local cluster keeps its guarantees during all kinds of faults. make verify does the same
// for a minute each, over every backend.
func TestVerifyLocal(t *testing.T) {
	t.Parallel()
	for _, level := range []string{"linearizable", "sequential", "causal", "eventual"} {
		t.Run(level, func(t *testing.T) {
			t.Parallel()
			encrypted := level == "causal" || level == "eventual"                // make faults does this at all levels
			shards := map[string]string{"sequential": "8", "causal": "8"}[level] // make verify has all levels with one shard and with several
			// Without a disk, what a kill loses at these levels depends on how late a busy machine replicates.
			durable := level == "causal" || level == "eventual"
			out, code, report := verifyRun(t, "--time", "3s", "--local", "3", "--level", level, "--faults", "all", fmt.Sprint("--tls=", encrypted),
				"--shards", cmp.Or(shards, "1"), "--replicas", "2", fmt.Sprint("--durable=", durable))
			if code != 0 || report.Verdict != verify.Held {
				t.Errorf("exit %d\n%s", code, out)
			}
			if len(report.Faults) == 0 || report.Level != level {
				t.Errorf("little was done:\n%s", out)
			}
		})
	}
}

// With --tls the clients and the memcacheds of a run use only TLS, and clients log in.
func TestVerifyEncryptsEverything(t *testing.T) {
	t.Parallel()
	if _, err := testbed.FindMemcached(); err != nil {
		t.Skip(err)
	}
	local := verify.LocalOptions{Binary: attune, Nodes: 1, Level: "eventual", Store: "memcached"}
	if err := lab.EncryptLocal(&local, t.TempDir()); err != nil {
		t.Fatal(err)
	}
	l, err := verify.Start(t.Context(), local)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	if err := l.Nodes[0].Fault(nil); err != nil && strings.Contains(err.Error(), "token") {
		t.Errorf("the test cannot inject faults: %v", err)
	}
	c := dial(t, "tcp", strings.TrimPrefix(l.Targets()[0].Addr, "tls:"))
	c.send("get a\r\n")
	c.expect("CLIENT_ERROR this address speaks TLS only\r\n")
	store, err := net.Dial("tcp", l.Nodes[0].Memcached.Addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	fmt.Fprint(store, "version\r\n")
	if line, err := bufio.NewReader(store).ReadString('\n'); err == nil {
		t.Errorf("its memcached answers plain text: %q", line)
	}
	login := local.Access.(*client.Access)
	login.Password += "x"
	var refused *client.LoginError
	if _, err := l.Targets()[0].Connect(attunetest.Patience); !errors.As(err, &refused) {
		t.Errorf("with a wrong password: %v", err)
	}
}

// The members of a running cluster are found from one of its controllers, and their items are
// not changed.
func TestVerifyRunningCluster(t *testing.T) {
	t.Parallel()
	cluster := three(t, "--consistency", "causal")
	if out, errs, code := run(t, "", "cli", "-s", cluster[0].addr, "set", "mine", "1"); code != 0 {
		t.Fatal(out, errs)
	}
	page := filepath.Join(t.TempDir(), "report.html")
	out, code, report := verifyRun(t, "--time", "1s", "--server", cluster[1].addr, "--html", page)
	if code != 0 || len(report.Controllers) != 3 || report.Level != "causal" || len(report.Faults) != 0 {
		t.Errorf("exit %d\n%s", code, out)
	}
	if html, err := os.ReadFile(page); err != nil || !strings.Contains(string(html), "causal: held") {
		t.Errorf("no page: %v", err)
	}
	for _, p := range cluster {
		attunetest.Eventually(t, "only the original items are left", func() bool {
			out, _, _ := run(t, "", "cli", "-s", p.addr, "stats")
			return strings.Contains(strings.Join(strings.Fields(out), " "), "curr_items 1 ")
		})
	}
	if out, _, _ := run(t, "", "cli", "-s", cluster[2].addr, "get", "mine"); out != "1\n" {
		t.Errorf("mine is %q", out)
	}
}

// Scripts depend on the exit status, people on the last line.
func TestVerifyTells(t *testing.T) {
	t.Parallel()
	s, err := broken.Serve(broken.Defect{Level: "sequential", Log: broken.Forgetful}, 1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	out, code, report := verifyRun(t, "--time", "1s", "--server", s.Targets[0].Addr+","+s.Targets[1].Addr, "--workloads", "register", "--conns", "2")
	if code != 1 || report.Verdict != verify.Violated || !strings.Contains(out, "\nsequential: VIOLATED; ") {
		t.Errorf("exit %d\n%s", code, out)
	}
	// This store is correct: a broken one may be found out by even a few commands.
	correct, err := broken.Serve(broken.Defect{Level: "sequential"}, 1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(correct.Close)
	out, code, report = verifyRun(t, "--server", correct.Targets[0].Addr, "--time", "1ms", "--workloads", "register", "--conns", "1")
	if code != 2 || report.Verdict != verify.Unknown || !strings.Contains(out, "\nsequential: cannot tell; ") {
		t.Errorf("exit %d\n%s", code, out)
	}
}

func TestVerifyRefuses(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"--server " + attunetest.FreeAddr(t): "connection refused",
		"--faults kill":                      "--faults is for a cluster of --local",
		"--local 3 --server 127.0.0.1:1":     "use one of them",
		"--local 0":                          "at least 1",
		"--local 3 --level strong":           "choose linearizable",
		"--local 3 --faults fire":            "no fault is called",
		"--local 2":                          "at least three controllers",
		"--local 3 --workloads play":         "no workload is called",
		"--local 3 --store floppy":           "not ready",
		"--time 0s":                          "more than 0",
	} {
		out, errs, code := run(t, "", append([]string{"verify"}, strings.Fields(args)...)...)
		if code != 2 || !strings.Contains(errs, want) {
			t.Errorf("attune verify %s: exit %d, %q, %q; want %q", args, code, out, errs, want)
		}
	}
}

// Every store that is broken on purpose is detected.
func TestVerifySelfTest(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), attune, "verify", "--self-test")
	out, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "every defect was found") {
		t.Errorf("%v\n%s", err, out)
	}
	if n := strings.Count(string(out), "found by"); n != len(broken.Defects()) {
		t.Errorf("%d of %d were found out:\n%s", n, len(broken.Defects()), out)
	}
}

// Whether it is stopped or killed, it leaves no processes behind.
func TestVerifyLeavesNothing(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("only Linux has /proc, and tells a process of its parent's death")
	}
	for _, sig := range []syscall.Signal{syscall.SIGINT, syscall.SIGKILL} {
		t.Run(sig.String(), func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			cmd := exec.Command(attune, "verify", "--local", "3", "--time", "1h", "--level", "eventual")
			cmd.Env = append(os.Environ(), "TMPDIR="+dir) // files that it can no longer remove are removed with it
			stdout, err := cmd.StdoutPipe()
			if err != nil {
				t.Fatal(err)
			}
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			defer func() { _ = cmd.Process.Kill() }() // it may have exited
			lines := bufio.NewScanner(stdout)
			lines.Scan()
			children := childrenOf(t, cmd.Process.Pid)
			if len(children) != 3 || !strings.Contains(lines.Text(), "3 controllers") {
				t.Fatalf("children %v after %q", children, lines.Text())
			}
			one := testbed.Controller{Listen: flagOf(t, children[0], "--listen")}
			attunetest.Eventually(t, "the clients have done enough for a result", func() bool {
				stats, _ := one.Stats("")
				sets, _ := strconv.Atoi(stats["cmd_set"])
				return sets >= 700
			})
			if err := cmd.Process.Signal(sig); err != nil {
				t.Fatal(err)
			}
			last := ""
			for lines.Scan() {
				last = lines.Text()
			}
			_ = cmd.Wait() // it was stopped
			if sig == syscall.SIGINT && (cmd.ProcessState.ExitCode() != 0 || !strings.HasPrefix(last, "eventual: held")) {
				t.Errorf("%v: %s", cmd.ProcessState, last)
			}
			for _, pid := range children {
				attunetest.Eventually(t, "the controllers have exited", func() bool {
					stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
					return err != nil || !strings.Contains(string(stat), "(attune)") || strings.Contains(string(stat), ") Z ")
				})
			}
			left, _ := filepath.Glob(filepath.Join(dir, "*"))
			if sig == syscall.SIGINT && len(left) > 0 {
				t.Errorf("left behind: %v", left)
			}
		})
	}
}

// flagOf returns the value of a flag in the command line of a process.
func flagOf(t *testing.T, pid int, name string) string {
	t.Helper()
	raw, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if err != nil {
		t.Fatal(err)
	}
	args := strings.Split(string(raw), "\x00")
	return args[slices.Index(args, name)+1]
}

// childrenOf returns the child processes of a process.
func childrenOf(t *testing.T, pid int) (children []int) {
	t.Helper()
	stats, err := filepath.Glob("/proc/[0-9]*/stat")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range stats {
		stat, err := os.ReadFile(file)
		if err != nil {
			continue // it has exited
		}
		_, rest, _ := strings.Cut(string(stat), ") ")
		if f := strings.Fields(rest); len(f) > 1 && f[1] == strconv.Itoa(pid) {
			child, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
			children = append(children, child)
		}
	}
	return children
}
