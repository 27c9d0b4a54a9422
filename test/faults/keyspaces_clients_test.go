package faults

import (
	"context"
	"os/exec"
	"strings"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/attunetest"
)

// libraries are programs with the arguments address, key and, optionally, a value to set first. They
// print the value that they get, or "failed". Without arguments they only load their library.
var libraries = map[string][]string{
	"gomemcache": nil,
	"pymemcache": {"/usr/bin/python3", "-c", `
import sys, pymemcache
if len(sys.argv) == 1: sys.exit()
c = pymemcache.Client(sys.argv[1], default_noreply=False)
try:
    if len(sys.argv) > 3: c.set(sys.argv[2], sys.argv[3])
    print(c.get(sys.argv[2], b"").decode())
except pymemcache.MemcacheServerError:
    print("failed")`},
	"php-memcached": {"php", "-r", `
$c = new Memcached();
if ($argc == 1) exit;
$c->setOption(Memcached::OPT_POLL_TIMEOUT, 30000);
$c->addServer(...explode(":", $argv[1]));
if ($argc > 3 && !$c->set($argv[2], $argv[3])) exit("failed");
echo $c->get($argv[2]) ?: "failed";`, "--"},
	"Dalli": {"ruby", "-rdalli", "-e", `
exit if ARGV.empty?
Dalli.logger.level = Logger::FATAL
c = Dalli::Client.new(ARGV[0], socket_timeout: 30)
begin
  c.set(ARGV[1], ARGV[2], 0, raw: true) if ARGV[2]
  puts c.get(ARGV[1])
rescue Dalli::DalliError
  puts "failed"
end`},
}

// useLibrary runs one of libraries, and returns its output.
func useLibrary(ctx context.Context, program []string, args ...string) string {
	if program != nil {
		ctx, cancel := context.WithTimeout(ctx, attunetest.Patience)
		defer cancel()
		out, err := exec.CommandContext(ctx, program[0], append(program[1:], args...)...).Output()
		if err != nil {
			return err.Error()
		}
		return strings.TrimSpace(string(out))
	}
	c := memcache.New(args[0])
	defer c.Close()
	c.Timeout = attunetest.Patience
	if len(args) > 2 && c.Set(&memcache.Item{Key: args[1], Value: []byte(args[2])}) != nil {
		return "failed"
	}
	item, err := c.Get(args[1])
	if err != nil {
		return "failed"
	}
	return string(item.Value)
}

// Without a quorum, prefix and port alone decide which commands of unmodified clients are served.
func TestClientsChooseByPrefixAndPort(t *testing.T) {
	beside(t)
	c := attunetest.StartCluster(t, attunetest.ClusterOptions{Level: linearizable, Durable: true, Args: []string{"--keyspaces", "lock:, thumb: level=eventual"}})
	n, weak, strong := c.Nodes[0], attunetest.FreeAddr(t), attunetest.FreeAddr(t)
	n.Stop()
	if err := n.Controller.Start("--listen", n.Listen+","+weak+"?read=eventual,"+strong+"?read=linearizable"); err != nil || !c.WaitReady(c.Nodes...) {
		t.Fatal("restart with three ports: ", err)
	}
	for _, key := range []string{"lock:k", "thumb:k"} {
		attunetest.Eventually(t, key+" is served with a quorum", func() bool {
			return ask(n, history.Op{Kind: history.Set, Key: key, Value: "old"}).Status == history.Stored && useLibrary(t.Context(), nil, strong, key) == "old"
		})
	}
	c.Nodes[1].Kill()
	c.Nodes[2].Kill()
	for name, program := range libraries {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if program != nil && useLibrary(t.Context(), program) != "" {
				t.Skipf("%s is not installed", name)
			}
			for _, step := range [][]string{
				{"failed", n.Listen, "lock:k"}, {"old", n.Listen, "thumb:k"},
				{"old", weak, "lock:k"}, {"failed", strong, "thumb:k"},
				{"failed", weak, "lock:k", "new"}, {"new", n.Listen, "thumb:" + name, "new"},
			} {
				if got := useLibrary(t.Context(), program, step[1:]...); got != step[0] {
					t.Errorf("%v: got %q, want %q (weak is %s, strong %s)", step[1:], got, step[0], weak, strong)
				}
			}
		})
	}
}
