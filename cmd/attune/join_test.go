//go:build unix

package main

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/files/userinput"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/test/attunetest"
)

// A controller without a valid seed finds its cluster after attune join. Another one is started
// with the command that attune join prints.
func TestJoin(t *testing.T) {
	t.Parallel()
	cluster := three(t, "--consistency", "linearizable", "--memory-limit", "64MiB", "--disable-flush-all")
	voters := func(want string) {
		t.Helper()
		attunetest.Eventually(t, want+" vote", func() bool { return fetch(t, cluster[0]).Stats["voters"] == want })
	}
	voters("3")
	join := func(code int, want string, args ...string) {
		t.Helper()
		out, errs, have := run(t, "", args...)
		if have != code || !strings.Contains(out+errs, want) {
			t.Errorf("%q: exit status %d, %s%s; want %d, %s", args, have, out, errs, code, want)
		}
	}
	// No peer has it in its list, and its own list is wrong.
	gossip, admin, addr := attunetest.FreeAddr(t), attunetest.FreeAddr(t), attunetest.FreeAddr(t)
	lost := exec.Command(attune, "serve", "--name", "n4", "--consistency", "linearizable", "--expect", "3", "--listen", addr,
		"--admin", admin, "--peer", "127.0.0.1:0", "--gossip", gossip, "--join", attunetest.FreeAddr(t))
	lost.Stderr = io.Discard
	if err := lost.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = lost.Process.Kill(); _ = lost.Wait() })
	attunetest.Eventually(t, "it looks for others", func() bool {
		_, errs, _ := run(t, "", "ready", "--admin", admin)
		return strings.Contains(errs, "found each other")
	})
	// Its own client port is not open yet. That of another controller is, but is not a gossip
	// address.
	join(2, "it belongs to n1 (setting listen), whose gossip address is", "join", "--admin", cluster[1].admin, cluster[0].addr)
	join(2, "does a controller run there", "join", "--admin", cluster[1].admin, addr)
	join(2, "the gossip address of this controller", "join", "--admin", admin, gossip)
	join(0, "new: n4; n1 now reaches 4 members, including itself: n1, n2, n3, n4", "cli", "-s", cluster[0].addr, "join", gossip)
	join(0, "no new members", "join", "--admin", cluster[0].admin, gossip)
	voters("4")

	out, errs, code := run(t, "", "cli", "-s", cluster[1].addr, "join")
	if code != 0 || !strings.HasPrefix(errs, "Also set expect to 5") || !strings.Contains(out, "--memory-limit 64MiB") || !strings.Contains(out, gossip) || strings.Contains(out, "HOST") {
		t.Fatalf("%d %s%s", code, out, errs)
	}
	words := strings.Fields(strings.ReplaceAll(out, "\\\n", ""))
	for i, word := range words { // ports next to those of the test may be in use
		if slices.Contains([]string{"--listen", "--admin", "--peer", "--gossip"}, word) {
			words[i+1] = attunetest.FreeAddr(t)
		}
	}
	fifth := exec.Command(attune, words[1:]...)
	fifth.Stderr = io.Discard
	if err := fifth.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = fifth.Process.Kill(); _ = fifth.Wait() })
	voters("5")
	if name := regexp.MustCompile(`--name (\S+)`).FindStringSubmatch(out); name[1] != "n5" {
		t.Errorf("it is called %s", name)
	}

	alone := startServe(t)
	join(2, "this controller is alone", "join", "--admin", alone.admin)
	join(2, "start it again with --expect 2 or more", "join", "--admin", alone.admin, gossip)
	other := startServe(t, "--name", "m1", "--consistency", "linearizable", "--peer", "127.0.0.1:0", "--gossip", "127.0.0.1:0")
	join(2, "they are never merged", "join", "--admin", other.admin, gossip)
	twin := startServe(t, "--name", "n5", "--consistency", "linearizable", "--peer", "127.0.0.1:0", "--gossip", "127.0.0.1:0")
	join(2, "never merged", "join", "--admin", twin.admin, gossip)
}

// After a restart, gossip no longer lists a dead member, but the cluster still counts it.
func TestJoinCountsAMemberThatDiedBeforeARestart(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{"--consistency eventual", "--consistency linearizable", "--consistency linearizable --shards 4"} {
		t.Run(flags, func(t *testing.T) {
			cluster := threeIn(t, t.TempDir(), strings.Fields(flags)...)
			awaitMembers(t, cluster[1], 3)
			cluster[2].signal(t, syscall.SIGKILL)
			cluster[2].wait(t)
			cluster[1].signal(t, syscall.SIGTERM)
			cluster[1].wait(t)
			restarted := startServe(t, cluster[1].Args[2:]...)
			expectAdvice(t, restarted, "--name n4", "--expect 4")
		})
	}
}

// A voter without data-dir leaves its cluster when it is stopped.
func TestJoinDoesNotCountAVoterThatHasLeft(t *testing.T) {
	t.Parallel()
	cluster := three(t, "--consistency", "linearizable")
	awaitMembers(t, cluster[0], 3)
	cluster[2].signal(t, syscall.SIGTERM)
	cluster[2].wait(t)
	attunetest.Eventually(t, "n3 has left", func() bool {
		out, _, _ := run(t, "", "show", "-s", cluster[0].addr)
		return regexp.MustCompile(`n3 +left +outside`).MatchString(out)
	})
	expectAdvice(t, cluster[0], "--name n4", "--expect 3")
}

// awaitMembers waits until p shows n members as ready, and none as a learner.
func awaitMembers(t *testing.T, p *process, n int) {
	t.Helper()
	attunetest.Eventually(t, "all members are ready", func() bool {
		out, _, _ := run(t, "", "show", "-s", p.addr)
		return strings.Count(out, " ready ") == n && !strings.Contains(out, " learner ")
	})
}

// expectAdvice checks that the command that attune join prints at p has some flags.
func expectAdvice(t *testing.T, p *process, flags ...string) {
	t.Helper()
	out, errs, code := run(t, "", "join", "--admin", p.admin)
	for _, flag := range flags {
		if code != 0 || !strings.Contains(out, flag) {
			t.Errorf("exit status %d, %s%s; want %s", code, out, errs, flag)
		}
	}
}

func TestNewcomer(t *testing.T) {
	member := func(host string, up int) addresses {
		port := func(from int) string { return net.JoinHostPort(host, strconv.Itoa(from+up)) }
		return addresses{Alive: true, Listen: port(8000), Admin: port(9090), Peer: port(7400), Gossip: port(7946)}
	}
	ready := func(names ...string) (s status.Summary) {
		for _, name := range names {
			s.Members = append(s.Members, status.Member{Name: name, State: status.Ready})
		}
		return s
	}
	set := func(kv ...string) (all []config.Setting) {
		for i := 0; i < len(kv); i += 2 {
			all = append(all, config.Setting{Name: kv[i], Value: kv[i+1], From: "attune.ini:1"})
		}
		return all
	}
	for name, c := range map[string]struct {
		like    status.Summary
		members []addresses
		all     []config.Setting
		want    string // in one line
		notes   []string
	}{
		"one machine": {
			ready("n1", "n2", "n3"),
			[]addresses{member("127.0.0.1", 0), member("127.0.0.1", 1), member("127.0.0.1", 4)},
			set("name", "n1", "listen", "127.0.0.1:8000,unix:/a", "admin", "127.0.0.1:9090", "peer", "127.0.0.1:7400", "gossip", "127.0.0.1:7946", "join", "x",
				"expect", "3", "data-dir", "/data/n1", "sync", "always", "backend", "pebble:///b/store?cache=1MiB"),
			"attune serve --name n4 --listen 127.0.0.1:8005,unix:/a.n4 --admin 127.0.0.1:9095 --peer 127.0.0.1:7405 --gossip 127.0.0.1:7951 " +
				"--join 127.0.0.1:7946,127.0.0.1:7947,127.0.0.1:7950 --expect 4 --data-dir /data/n4 --backend 'pebble:///b/store-n4?cache=1MiB'",
			[]string{"its own empty directory", "set expect to 4"},
		},
		"many machines": {
			ready("cache-a", "cache-b"),
			[]addresses{member("10.0.0.1", 0), {Gossip: "10.0.0.2:7946"}},
			set("name", "cache-a", "listen", "10.0.0.1:8000", "admin", "0.0.0.0:9090", "peer", "10.0.0.1:7400", "peer-advertise", "", "gossip", "10.0.0.1:7946", "join", "",
				"backend", "memcached://10.0.0.1:11211?timeout=1s", "data-dir", "/data", "log-format", "auto", "memory-limit", "2GiB"),
			"attune serve --name cache-a1 --listen HOST:8000 --admin 0.0.0.0:9090 --peer HOST:7400 --gossip HOST:7946 --join 10.0.0.1:7946 " +
				"--backend 'memcached://HOST:11211?timeout=1s' --data-dir /data --memory-limit 2GiB",
			[]string{"Replace HOST", "its own empty directory", "its own memcached servers"},
		},
		"a member has left, and another is down": {
			status.Summary{Members: []status.Member{{Name: "n1", State: status.Ready}, {Name: "n2", State: status.Failed}, {Name: "n3", State: status.Left}}},
			[]addresses{member("172.18.0.2", 0), {}, {}},
			set("name", "n1", "expect", "2"),
			"attune serve --name n4 --expect 3",
			[]string{"set expect to 3"},
		},
		"gossip does not list a member that is expected back": {
			status.Summary{Members: []status.Member{{Name: "n1", State: status.Ready}, {Name: "n2", State: status.Left, Missed: true}}},
			[]addresses{member("127.0.0.1", 0)},
			set("name", "n1", "listen", "127.0.0.1:8000", "expect", "2"),
			"attune serve --name n3 --listen 127.0.0.1:8002 --expect 3",
			[]string{"set expect to 3"},
		},
		"expect has been raised already": {
			status.Summary{Members: ready("n1", "n2").Members, Unseen: 1},
			[]addresses{member("172.18.0.2", 0), member("172.18.0.3", 0)},
			set("name", "n1", "expect", "3"),
			"attune serve --name n3 --expect 3",
			[]string{"takes the place of one"},
		},
		"namespaces on many machines": {
			ready("n1"),
			[]addresses{member("10.0.0.1", 0)},
			set("name", "n1", "listen", "10.0.0.1:8000 127.0.0.1:11211, 10.0.0.1:8001?namespace=shop mtls:10.1.0.1:8001?namespace=shop&read=eventual, unix:/a?flush-prefix=a:"),
			"attune serve --name n2 --listen 'HOST:8000,127.0.0.1:11211,HOST:8001?namespace=shop,mtls:HOST2:8001?namespace=shop&read=eventual,unix:/a?flush-prefix=a:'",
			[]string{"Replace HOST ", "correspond to 10.1.0.1"},
		},
		"namespaces on one machine": {
			ready("n1", "n2"),
			[]addresses{member("127.0.0.1", 0), member("127.0.0.1", 10)},
			set("name", "n1", "listen", "127.0.0.1:8000, 127.0.0.1:8001?namespace=shop, :8002?namespace=logins, unix:/a?namespace=shop"),
			"attune serve --name n3 --listen '127.0.0.1:8013,127.0.0.1:8014?namespace=shop,:8015?namespace=logins,unix:/a.n3?namespace=shop'",
			nil,
		},
		"a member on the machine has its namespace at another distance": {
			ready("n1", "n2"),
			[]addresses{member("127.0.0.1", 0), {Alive: true, Listen: "127.0.0.1:8001", Listeners: []string{"127.0.0.1:8001", "127.0.0.1:8102"}}},
			set("name", "n1", "listen", "127.0.0.1:8000,127.0.0.1:8100?namespace=shop"),
			"attune serve --name n3 --listen '127.0.0.1:8003,127.0.0.1:8103?namespace=shop'",
			nil,
		},
		"a namespace's port is next to the admin port": {
			ready("n1"),
			[]addresses{member("127.0.0.1", 0)},
			set("name", "n1", "listen", "127.0.0.1:8000,127.0.0.1:9089?namespace=shop", "admin", "127.0.0.1:9090"),
			"attune serve --name n2 --listen '127.0.0.1:8003,127.0.0.1:9092?namespace=shop' --admin 127.0.0.1:9091",
			nil,
		},
		"an implied admin address, and a chosen peer-tls": {
			ready("10.0.0.1", "10.0.0.2"),
			[]addresses{member("10.0.0.1", 0), member("10.0.0.2", 0)},
			append(set("name", "10.0.0.1", "peer-tls", "off", "join", "x"), config.Setting{Name: "admin", Value: "10.0.0.1:9090", From: "join"}),
			"attune serve --name HOST --peer-tls off --join 10.0.0.1,10.0.0.2,HOST",
			[]string{"Replace HOST "},
		},
		"an admin address on loopback stays there": {
			ready("n1"),
			[]addresses{member("10.0.0.1", 0)},
			set("name", "n1", "admin", "127.0.0.1:9090", "peer", "10.0.0.1:7400"),
			"attune serve --name n2 --admin 127.0.0.1:9090 --peer HOST:7400",
			[]string{"Replace HOST "},
		},
		"containers": {
			ready("n1"),
			[]addresses{member("172.18.0.2", 0)},
			set("name", "n1", "listen", "0.0.0.0:8000", "admin", "0.0.0.0:9090", "peer", "0.0.0.0:7400", "gossip", "0.0.0.0:7946"),
			"attune serve --name n2 --listen 0.0.0.0:8000 --admin 0.0.0.0:9090 --peer 0.0.0.0:7400 --gossip 0.0.0.0:7946",
			nil,
		},
	} {
		t.Run(name, func(t *testing.T) {
			c.like.Name = c.all[0].Value
			line, notes := addCommand(&c.like, c.members, c.all)
			if got := strings.ReplaceAll(line, " \\\n ", ""); got != c.want {
				t.Errorf("have %s\nwant %s", got, c.want)
			}
			for _, word := range c.notes {
				if !strings.Contains(strings.Join(notes, "\n"), word) {
					t.Errorf("%q lacks %q", notes, word)
				}
			}
			if len(c.notes) != len(notes) {
				t.Errorf("%q", notes)
			}
		})
	}
	if got := userinput.ShellWord(`it's`); got != `'it'\''s'` {
		t.Error(got)
	}
}

// attune leave waits for a controller that takes long to leave, and prints the reason.
func TestLeaveIsWaitedFor(t *testing.T) {
	t.Parallel()
	cluster := threeIn(t, t.TempDir(), "--consistency", "sequential", "--drain-timeout", "10m")
	attunetest.Eventually(t, "all vote", func() bool { return fetch(t, cluster[0]).Stats["voters"] == "3" })
	if _, errs, code := run(t, "", "leave", "n7", "--admin", cluster[0].admin); code != 2 || !strings.Contains(errs, "has no member n7") {
		t.Errorf("%d %s", code, errs)
	}
	if _, errs, code := run(t, "", "cli", "-s", cluster[2].addr, "leave"); code != 2 || !strings.Contains(errs, "usage: leave NAME") {
		t.Errorf("leave in the shell, mistaken for quit: %d %s", code, errs)
	}
	c := dial(t, "tcp", cluster[2].addr)
	c.send("mn\r\nset half 0 0 4\r\nab")
	c.expect("MN\r\n")
	// Another member has its address.
	if out, errs, code := run(t, "", "leave", "n3", "--admin", cluster[0].admin, "--timeout", "10s"); code != 2 || out != "" ||
		!regexp.MustCompile(`(?s)n3 is leaving.*\n[2-9]s: n3 is draining, 1 connections open.*no confirmation after \d\ds`).MatchString(errs) {
		t.Errorf("%d %s%s", code, out, errs)
	}
	done := make(chan string)
	go func() {
		out, errs, code := run(t, "", "cli", "-s", cluster[0].addr, "leave", "n2")
		done <- fmt.Sprint(out, errs, code)
	}()
	if got := <-done; !strings.HasPrefix(got, "n2 has left\n") || !strings.HasSuffix(got, "0") {
		t.Error(got)
	}
	c.send("cd\r\n")
	c.expect("STORED\r\n")
	attunetest.Eventually(t, "n1 goes on alone", func() bool {
		s := fetch(t, cluster[0])
		return s.Stats["voters"] == "1" && s.Stats["health"] == "ok"
	})
}

// Controllers that listen on all addresses of their machines are distinguished: only the given
// one leaves.
func TestLeaveOfTheOneNamed(t *testing.T) {
	t.Parallel()
	var cluster []*process
	port := func() string { return strings.TrimPrefix(attunetest.FreeAddr(t), "127.0.0.1") }
	first := attunetest.FreeAddr(t)
	for i, gossip := range []string{first, "127.0.0.1:0", "127.0.0.1:0"} {
		admin := port()
		p := startServe(t, "--consistency", "eventual", "--name", fmt.Sprintf("n%d", i+1), "--listen", "0.0.0.0"+port(), "--admin", admin,
			"--peer", ":0", "--gossip", gossip, "--join", first, "--expect", "1", "--drain-timeout", "1s", "--after-leave", []string{"exit", "exit", "wait"}[i])
		p.admin = "127.0.0.1" + admin
		cluster = append(cluster, p)
	}
	attunetest.Eventually(t, "all know all", func() bool {
		out, _, _ := run(t, "", "show", "-s", cluster[0].addr)
		return strings.Count(out, " equal ") == 2 && strings.Count(out, " 127.0.0.1:") == 6
	})
	if page := cluster[0].get(t, "/api/node"); strings.Count(page, `"listen":["127.0.0.1:`) != 1 {
		t.Errorf("the page has other addresses: %s", page)
	}
	if out, errs, code := run(t, "", "leave", "n3", "--admin", cluster[0].admin); code != 0 || out != "n3 has left\n" {
		t.Errorf("%d %s%s", code, out, errs)
	}
	// The process stays until it is stopped, so a restart policy does not restart it.
	attunetest.Eventually(t, "it says that it has left", func() bool {
		_, errs, _ := run(t, "", "ready", "--admin", cluster[2].admin)
		return strings.Contains(errs, "n3 has left its cluster for good")
	})
	if got := cluster[2].get(t, "/healthz"); got != "ok\n" {
		t.Errorf("/healthz: %s", got)
	}
	if err := cluster[2].Process.Signal(syscall.SIGTERM); err != nil {
		t.Error(err)
	}
	<-cluster[2].ended
	if cluster[2].ProcessState.ExitCode() != 0 {
		t.Errorf("%v\n%s", cluster[2].ProcessState, cluster[2].logged())
	}
	if _, errs, code := run(t, "", "leave", "--controller", "n1", "--admin", cluster[1].admin); code != 2 || !strings.Contains(errs, "this is n2") {
		t.Errorf("%d %s", code, errs)
	}
	c := dial(t, "tcp", cluster[1].addr)
	c.send("set half 0 0 4\r\nab") // an interrupted command must not cause a restart
	if out, errs, code := run(t, "", "leave", "--admin", cluster[1].admin); code != 0 || out != "n2 has left\n" {
		t.Errorf("%d %s%s", code, out, errs)
	}
	<-cluster[1].ended
	if cluster[1].ProcessState.ExitCode() != 0 {
		t.Errorf("%v\n%s", cluster[1].ProcessState, cluster[1].logged())
	}
	select {
	case <-cluster[0].ended:
		t.Error("n1 left, too")
	default:
	}
}

// A controller whose data-dir records that it left for good does not rejoin, and logs how to
// change that: it exits with 0, or waits to be stopped.
func TestStaysAway(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "left"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	admin := attunetest.FreeAddr(t)
	if _, errs, code := run(t, "", "serve", "--data-dir", dir, "--admin", admin); code != 0 || !strings.Contains(errs, "remove "+filepath.Join(dir, "left")) {
		t.Errorf("%d %s", code, errs)
	}
	cmd := exec.Command(attune, "serve", "--data-dir", dir, "--admin", admin, "--after-leave", "wait")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	attunetest.Eventually(t, "it waits", func() bool {
		_, errs, _ := run(t, "", "ready", "--admin", admin)
		return strings.Contains(errs, "has left its cluster for good")
	})
	// The Kubernetes operator recognizes such a controller by this response.
	if resp, err := http.Get("http://" + admin + "/api/node"); err != nil {
		t.Error(err)
	} else {
		body, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if resp.StatusCode != 503 || !strings.Contains(string(body), "has left its cluster for good") {
			t.Errorf("/api/node: %d %s", resp.StatusCode, body)
		}
	}
	_ = cmd.Process.Signal(syscall.SIGTERM)
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
}
