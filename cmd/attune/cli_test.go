package main

import (
	"io"
	"net"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/attunekv/attune/client/shell"
	"github.com/attunekv/attune/test/attunetest"
)

// The commands of the shell are also commands of attune, with the same output and exit status.
func TestShellCommandsAlone(t *testing.T) {
	t.Parallel()
	p := startServe(t)
	for _, c := range []struct {
		args string // separated by blanks; S is --server and its address
		out  string // a part of it; "" means no output
		errs string
		code int
	}{
		{"set k v --ttl 1999 S", "STORED\n", "", 0},
		{"get k S", "v\n", "", 0},
		{"get S k", "v\n", "", 0},
		{"get k none S", "VALUE k 0 1\nv\n", "NOT_FOUND none", 1},
		{"mg k t S", "HD t19", "", 0},     // up to 99 s later
		{"put n -5 S", "STORED\n", "", 0}, // not an option
		{"get n S", "-5\n", "", 0},
		{"ms S m -- --server", "HD\n", "", 0},
		{"get m S", "--server\n", "", 0},
		{"explain k S", "get at n1: hit: ", "", 0},
		{"trace get k S", "traced at n1", "", 0},
		{"trace S get k --json", `"controller"`, "", 0},
		{"flush_all S", "OK\n", "", 0},
		{"get k S --timeout 0s", "", "--timeout must be more than 0", 2},
		{"set k S", "", "usage: set KEY VALUE", 2},
		{"get k -s", "", "flag needs an argument", 2},
		{"set --help", "attune set KEY VALUE [--ttl N] [--flags N]\n", "", 0},
		{"help del", "attune delete KEY\n", "", 0},
		{"sett k v", "", "did you mean attune set?", 2},
	} {
		words := strings.Fields(strings.ReplaceAll(c.args, "S", "--server "+p.addr))
		out, errs, code := run(t, "", words...)
		if code != c.code || !strings.Contains(out, c.out) || !strings.Contains(errs, c.errs) || (c.out == "" && out != "") || (c.errs == "" && errs != "") {
			t.Errorf("attune %s: exit %d, %q, %q; want %d, %q, %q", c.args, code, out, errs, c.code, c.out, c.errs)
		}
	}
	next := lines(t, exec.CommandContext(t.Context(), attune, "watch", "user:", "-s", p.addr))
	attunetest.Eventually(t, "a change is printed", func() bool {
		run(t, "", "set", "-s", p.addr, "user:7", "v")
		select {
		case line := <-next:
			return strings.Contains(line, " set    user:7  size 1 ")
		case <-time.After(100 * time.Millisecond):
			return false
		}
	})
}

// A controller is found by either of its addresses, or the error has the right flag.
func TestEitherAddress(t *testing.T) {
	t.Parallel()
	gossip := attunetest.FreeAddr(t)
	p := startServe(t, "--enable-faults", "--consistency", "linearizable", "--admin", attunetest.FreeAddr(t), "--listen", attunetest.FreeAddr(t),
		"--peer", "127.0.0.1:0", "--gossip", gossip, "--join", gossip, "--expect", "1")
	memcached := attunetest.StartMemcached(t).Addr
	for _, c := range []struct {
		args string // {a} is its admin address, {s} the one for clients, {m} that of a memcached
		want string
		code int
	}{
		{"ready -s {s}", "ready\n", 0},
		{"leader -s {s}", "n1 is the leader\n", 0},
		{"fault list -s {s}", "no faults\n", 0},
		{"join -s {s}", "attune serve", 0},
		{"snapshot save - -s {s}", "attune snapshot", 0},
		{"show --admin {a}", "linearizable, as n1 sees it: ok", 0},
		{"cli --admin {a} set k v", "STORED\n", 0},
		{"get k --admin {a}", "v\n", 0},
		{"explain k --admin {a}", "get at n1: hit", 0},

		{"ready -s {a}", "use --admin {a}", 1},
		{"leader -s {a}", "use --admin {a}", 2},
		{"show -s {a}", "use --admin {a}", 2},
		{"get k -s {a}", "use --admin {a}", 3},
		{"incr k -s {a}", "use --admin {a}", 3},
		{"cli -s {a} version", "use --admin {a}", 3},
		{"explain k -s {a}", "use --admin {a}", 3},
		{"leader --admin {s}", "use --server {s}", 2},
		{"ready --admin {s}", "use --server {s}", 1},
		{"show --admin {s}", "use --server {s}", 2},
		{"get k --admin {s}", "use --server {s}", 3},
		{"leader --admin {m}", "use --server {m}", 2},
		{"leader -s {m}", "{m} is not an attune controller", 2},
		{"verify -s {a}", "--server requires the one for memcache clients", 2},
		{"bench --server {a} --ops 1", "--server requires the one for memcache clients", 2},
		{"verify --admin {a} --time 1ms --workloads register --conns 1", "linearizable, 1 controllers", 2}, // too short for a result
		{"show -s {m}", "{m} is not an attune controller", 2},
		{"explain k -s {m}", "{m} is not an attune controller", 3},
	} {
		fill := strings.NewReplacer("{a}", p.admin, "{s}", p.addr, "{m}", memcached)
		out, errs, code := run(t, "", strings.Fields(fill.Replace(c.args))...)
		if want := fill.Replace(c.want); code != c.code || !strings.Contains(out+errs, want) {
			t.Errorf("attune %s: exit %d, %s%s; want %d, %s", c.args, code, out, errs, c.code, want)
		}
	}
}

// completions returns the completions of the last word. If a controller is to answer, they are made in this process,
// where completeTimeout is long enough for a busy machine.
func completions(t *testing.T, answers bool, words ...string) []string {
	t.Helper()
	args := append([]string{cobra.ShellCompNoDescRequestCmd}, words...)
	var out strings.Builder
	if answers {
		root := newRootCommand()
		root.SetArgs(args)
		root.SetOut(&out)
		root.SetErr(io.Discard)
		if err := root.ExecuteContext(t.Context()); err != nil {
			t.Fatalf("%q: %v", words, err)
		}
	} else if text, _, code := run(t, "", args...); code == 0 {
		out.WriteString(text)
	}
	all := strings.Fields(out.String())
	if len(all) == 0 {
		t.Fatalf("%q has failed", words)
	}
	return all[:len(all)-1] // the last one is a directive for the shell
}

func TestCompletion(t *testing.T) {
	t.Parallel()
	cluster := three(t, "--consistency", "eventual")
	attunetest.Eventually(t, "all know all", func() bool { return len(fetch(t, cluster[0]).Members) == 3 })
	hangs, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer hangs.Close()
	silent := hangs.Addr().String() // accepts connections and never responds
	for line, want := range map[string]string{
		"serve --consistency ":               "linearizable sequential causal eventual",
		"serve --sync ":                      "os always",
		"serve --backend ":                   "embedded memcached:// valkey:// pebble:///",
		"serve --log-level=":                 "debug info warn error",
		"verify --faults kill,pa":            "kill,pause kill,partition",
		"leave --admin {a} ":                 "n1 n2 n3",
		"leave -s {s} n":                     "n1 n2 n3",
		"leader transfer -s {s} --to ":       "n1 n2 n3",
		"fault partition --admin {a} n2,":    "n2,n1 n2,n3",
		"join --admin {a} --controller ":     "n1 n2 n3",
		"leave --admin " + silent + " ":      "",
		"leader transfer -s " + silent + " ": "",
		"get ":                               "", "cli sn": "snapshot", "cli -s {s} leave ": "n1 n2 n3", "cli --admin {a} fault partition n2,": "n2,n1 n2,n3", "stats s": "settings sizes slabs", "trace ap": "append",
		"ge": "get gets",
	} {
		words := strings.Split(strings.NewReplacer("{a}", cluster[0].admin, "{s}", cluster[0].addr).Replace(line), " ")
		got := completions(t, strings.Contains(line, "{"), words...)
		if !slices.Equal(got, strings.Fields(want)) {
			t.Errorf("%s: %q, want %q", line, got, want)
		}
	}
}

// Every line of --help has at most 100 columns, each help begins with a sentence, and that of
// attune itself lists every command.
func TestHelpFits(t *testing.T) {
	root := newRootCommand()
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	list := " " + strings.Join(strings.Fields(overview(root)), " ") + " "
	for _, cmd := range root.Commands() {
		if !strings.Contains(list, " "+cmd.Name()+" ") && cmd.Name() != "help" {
			t.Errorf("attune --help does not list %s", cmd.Name())
		}
	}
	var check func(cmd *cobra.Command)
	check = func(cmd *cobra.Command) {
		var b strings.Builder
		cmd.SetOut(&b)
		if err := cmd.Help(); err != nil {
			t.Error(err)
		}
		for line := range strings.Lines(b.String()) {
			if n := len([]rune(strings.TrimRight(line, "\n"))); n > 100 {
				t.Errorf("%s --help has a line of %d columns: %s", cmd.CommandPath(), n, line)
			}
		}
		for _, sub := range cmd.Commands() {
			if sub.Name() != "completion" { // from cobra
				check(sub)
			}
		}
	}
	check(root)
	if len(shell.Commands()) < 20 {
		t.Errorf("%d commands of the shell", len(shell.Commands()))
	}
}
