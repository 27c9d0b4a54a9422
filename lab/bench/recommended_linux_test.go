package bench

import (
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/lab/testbed"
)

// recommendedLoads are the columns of the README's table. A rate of 0 is full speed.
var recommendedLoads = []struct {
	name        string
	rate, depth int
}{{"5,000 a second", 5000, 1}, {"full speed", 0, 1}, {"pipelines of 16", 0, 16}}

// A recommendedRow is a setup of attune.
type recommendedRow struct {
	name, title string
	options     testbed.Options
	secure      bool // with TLS and a login
	oneProxy    bool // all clients share a proxy at a follower; otherwise each server has a proxy
}

var recommendedRows = []recommendedRow{
	{name: "default", title: "linearizable", options: testbed.Options{Level: "linearizable"}},
	{name: "leased", title: "linearizable, with read leases", options: testbed.Options{Level: "linearizable", Args: withReadLeases}},
	{name: "eventual", title: "eventual", options: testbed.Options{Level: "eventual"}},
	{name: "full-file", title: "linearizable, with TLS, a login and `data-dir`", secure: true,
		options: testbed.Options{Level: "linearizable", Durable: true, Sync: "always"}},
	{name: "one-proxy", title: "linearizable, with one proxy", oneProxy: true, options: testbed.Options{Level: "linearizable"}},
}

// BenchmarkRecommended compares attune's proxies and three controllers with memcached's proxies and three servers. An
// iteration is a round for each side and load. It prints the README's table, and the figures behind it. The attune that
// ATTUNE_TEST_BASELINE names, if any, takes its turns, too.
func BenchmarkRecommended(b *testing.B) {
	attuneBinary(b) // skips if there is nothing to compare
	path := memcachedWithProxy(b)
	var summary, details strings.Builder
	for _, row := range recommendedRows {
		b.Run(row.name, func(b *testing.B) {
			var baseline *setup
			older := os.Getenv("ATTUNE_TEST_BASELINE")
			if older != "" {
				baseline = row.start(b, older)
			}
			results := compareSetups(b, row.start(b, attuneBinary(b)), startMemcachedSetup(b, path, row.oneProxy), baseline)
			fmt.Fprintf(&summary, "| %s |", row.title)
			for i, rounds := range results {
				lowest, median, highest := spreadOf(rounds, "cpu-ratio")
				fmt.Fprintf(&summary, " %.2f", median)
				if baseline != nil {
					_, before, _ := spreadOf(rounds, "baseline-cpu-ratio")
					fmt.Fprintf(&summary, " (baseline: %.2f)", before)
				}
				summary.WriteString(" |")
				fmt.Fprintf(&details, "| %s | %s | %.2f to %.2f | %s |\n", row.title, recommendedLoads[i].name, lowest, highest, detailsOf(rounds))
			}
			summary.WriteString("\n")
		})
	}
	fmt.Printf(recommendedTables, &summary, &details)
}

const recommendedTables = `
CPU of the proxies and the three servers for a command, attune divided by memcached:

| attune | at 5,000 commands a second | at full speed | with pipelines of 16 |
|---|---|---|---|
%s
Each pair is attune / memcached:

| attune | load | range of the ratio | µs of CPU for a command | in the proxies | in the client | commands a second | median get, µs |
|---|---|---|---|---|---|---|---|
%s
`

func detailsOf(rounds []figures) string {
	pair := func(unit string, digits int) string {
		_, ours, _ := spreadOf(rounds, unit)
		_, theirs, _ := spreadOf(rounds, "their-"+unit)
		return fmt.Sprintf("%.*f / %.*f", digits, ours, digits, theirs)
	}
	return strings.Join([]string{pair("cpu-us/op", 1), pair("proxy-us/op", 1), pair("client-us/op", 1), pair("ops/s", 0), pair("p50-us", 0)}, " | ")
}

// compareSetups returns the rounds of each of recommendedLoads. baseline may be nil.
func compareSetups(b *testing.B, ours, theirs, baseline *setup) [][]figures {
	results := make([][]figures, len(recommendedLoads))
	for b.Loop() {
		for i, load := range recommendedLoads {
			f := ours.measureAt(b, load.rate, load.depth)
			f.include("their-", theirs.measureAt(b, load.rate, load.depth))
			f.addRatios("")
			if baseline != nil {
				f.include("baseline-", baseline.measureAt(b, load.rate, load.depth))
				f.addRatios("baseline-")
			}
			results[i] = append(results[i], f)
		}
	}
	b.ReportMetric(0, "ns/op") // hides it
	return results
}

// A setup is the proxies with their clients, and the three servers behind them.
type setup struct {
	*fullSystem
	proxyPids, serverPids []int
}

// fillSetup connects the clients to the fronts of a system.
func fillSetup(b *testing.B, to system, proxyPids, serverPids []int) *setup {
	load := lookAside{meanSize: 100, sameSize: true, keysPerGet: 1, overwrites: 0.1, conns: 50, cacheMiB: 8, allFit: true, round: 2 * time.Second}
	return &setup{load.fill(b, to), proxyPids, serverPids}
}

func (s *setup) measureAt(b *testing.B, rate, depth int) figures {
	cpu := func() (proxy, servers, clients float64) {
		return cpuMicros(b, s.proxyPids...), cpuMicros(b, s.serverPids...), cpuMicros(b, os.Getpid())
	}
	s.rate, s.depth = rate, depth
	copiesBefore := s.sumOfServers(b, "cmd_set")
	proxyBefore, serversBefore, clientsBefore := cpu()
	p := s.play(b)
	proxy, servers, clients := cpu()
	if p.sets > 0 {
		b.Fatalf("%v missed %d keys, although all fit", s.fronts, p.sets)
	}
	if copies := s.sumOfServers(b, "cmd_set") - copiesBefore; int(copies) != len(s.servers)*len(p.overwrites) {
		b.Fatalf("%d servers got %v copies of %d sets", len(s.servers), copies, len(p.overwrites))
	}
	slices.Sort(p.gets)
	ops := float64(len(p.gets) + len(p.overwrites))
	return figures{
		"cpu-us/op":    (proxy - proxyBefore + servers - serversBefore) / ops,
		"proxy-us/op":  (proxy - proxyBefore) / ops,
		"client-us/op": (clients - clientsBefore) / ops,
		"ops/s":        ops / s.round.Seconds(),
		"p50-us":       float64(p.gets[len(p.gets)/2].Microseconds()),
	}
}

func cpuMicros(b *testing.B, pids ...int) (sum float64) {
	for _, pid := range pids {
		used, err := serverCPU(pid)
		must(b, err)
		sum += float64(used.Microseconds())
	}
	return sum
}

func startMemcachedSetup(b *testing.B, path string, oneProxy bool) *setup {
	s := startProxies(b, path, 64)
	if oneProxy {
		s.fronts = s.fronts[:1] // the other proxies stay idle
	}
	pidsOf := func(addrs []string) (pids []int) {
		for _, addr := range addrs {
			pids = append(pids, statistic(b, addr, "pid"))
		}
		return pids
	}
	return fillSetup(b, s, pidsOf(s.fronts), pidsOf(s.servers))
}

// start runs the controllers and proxies of a row from binary. Each proxy gets the address of only one controller, as its
// own choice would differ from run to run.
func (r recommendedRow) start(b *testing.B, binary string) *setup {
	o := r.options
	o.Binary = binary
	o.Args = slices.Concat(withDefaultThreads, o.Args)
	var proxyArgs []string
	if r.secure {
		proxyArgs = requireTLSAndLogin(b, &o)
	}
	cluster, _ := startControllers(b, o)
	var proxies system
	var proxyPids, serverPids []int
	for _, n := range cluster.Nodes {
		serverPids = append(serverPids, n.Pid())
	}
	served := cluster.Nodes
	if r.oneProxy {
		served = []*testbed.Controller{steadyFollower(b, cluster)}
	}
	for _, n := range served {
		listen, pid := startAttuneProxy(b, binary, append(proxyArgs, n.Listen))
		proxies.fronts = append(proxies.fronts, listen)
		proxyPids = append(proxyPids, pid)
	}
	return fillSetup(b, proxies, proxyPids, serverPids)
}

// steadyFollower returns a follower, and fails the benchmark if the leader has changed by its end.
func steadyFollower(b *testing.B, cluster *testbed.Cluster) *testbed.Controller {
	leader := awaitLeader(b, cluster)
	b.Cleanup(func() {
		if cluster.Leader() != leader {
			b.Error("the leader has changed, so the figures are not those of a follower")
		}
	})
	if leader == cluster.Nodes[0] {
		return cluster.Nodes[1]
	}
	return cluster.Nodes[0]
}

func awaitLeader(b *testing.B, cluster *testbed.Cluster) (leader *testbed.Controller) {
	await(b, "a leader", func() bool {
		leader = cluster.Leader()
		return leader != nil
	})
	return leader
}

func startAttuneProxy(b *testing.B, binary string, args []string) (listen string, pid int) {
	listen, err := testbed.FreeAddr("127.0.0.1")
	must(b, err)
	admin, err := testbed.FreeAddr("127.0.0.1")
	must(b, err)
	line := slices.Concat(defaultGC, []string{binary, "proxy", "--listen", listen, "--admin", admin, "--log-level", "warn"}, args)
	cmd := exec.CommandContext(b.Context(), line[0], line[1:]...)
	// The proxy must stay at the controller that it is given. Release 0.10.0 ignores the variable, and would refuse a flag.
	cmd.Env, cmd.Stderr = append(testbed.Environment(), "ATTUNE_PROXY_ONLY_LISTED=true"), os.Stderr
	exited, err := testbed.Launch(cmd)
	must(b, err)
	b.Cleanup(func() { <-exited })
	await(b, "the proxy", func() bool { return testbed.Ready(admin) == nil })
	return listen, cmd.Process.Pid
}

// requireTLSAndLogin adds the security of docs/guide/install.md to o, and returns the flags that the proxy then needs. The admin
// address, which gets no load, stays without TLS for the testbed.
func requireTLSAndLogin(b *testing.B, o *testbed.Options) (proxyArgs []string) {
	const user, password = "ops", "0123456789abcdef"
	dir := b.TempDir()
	attune := func(stdin string, args ...string) []byte {
		cmd := exec.CommandContext(b.Context(), attuneBinary(b), args...)
		cmd.Env, cmd.Stdin, cmd.Stderr = testbed.Environment(), strings.NewReader(stdin), os.Stderr
		out, err := cmd.Output()
		must(b, err)
		return out
	}
	o.Host = ownHosts()
	for i := range 3 {
		ip, _ := o.Host(i)
		attune("", "certs", "--dir", dir, fmt.Sprintf("n%d=%s", i+1, ip))
	}
	ca, users, passwordFile := filepath.Join(dir, "ca.crt"), filepath.Join(dir, "users"), filepath.Join(dir, "password")
	must(b, os.WriteFile(users, attune(password+"\n", "passwd", user), 0o600))
	must(b, os.WriteFile(passwordFile, []byte(password), 0o600))
	o.Args = append(o.Args, "--tls-dir", dir, "--admin-tls", "off", "--auth-file", users)

	files, err := tlsfiles.Open(tlsfiles.Names{CA: ca}, func(error) {})
	must(b, err)
	b.Cleanup(files.Close)
	access := client.Access{User: user, Password: password, TLS: func(host string) (*tls.Config, error) { return files.Client(host), nil }}
	o.Dial = access.Dial
	return []string{"--tls-ca", ca, "--user", user, "--password-file", passwordFile}
}

func await(b *testing.B, what string, done func() bool) {
	for began := time.Now(); !done(); time.Sleep(testbed.Backoff(began)) {
		if time.Since(began) > testbed.Patience {
			b.Fatalf("waited in vain for %s", what)
		}
	}
}
