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
	name string
	rate int
}{{"5,000 a second", 5000}, {"full speed", 0}}

// BenchmarkRecommended compares attune proxy and three controllers with one of memcached's proxies and three servers. An
// iteration is a round for each side and load. It prints the README's table, and the figures behind it.
func BenchmarkRecommended(b *testing.B) {
	attuneBinary(b) // skips if there is nothing to compare
	path := os.Getenv("ATTUNE_TEST_MEMCACHED_PROXY")
	if path == "" {
		b.Skip("ATTUNE_TEST_MEMCACHED_PROXY must name a memcached that was built with --enable-proxy")
	}
	theirs := startMemcachedSetup(b, path)
	var summary, details strings.Builder
	for _, row := range []struct {
		name, title string
		options     testbed.Options
		secure      bool
	}{
		{"linearizable", "linearizable", testbed.Options{Level: "linearizable"}, false},
		{"leased", "linearizable, with read leases", testbed.Options{Level: "linearizable", Args: withReadLeases}, false},
		{"eventual", "eventual", testbed.Options{Level: "eventual"}, false},
		{"full-file", "linearizable, with TLS, a login and `data-dir`", testbed.Options{Level: "linearizable", Durable: true, Sync: "always"}, true},
	} {
		b.Run(row.name, func(b *testing.B) {
			results := compareSetups(b, startAttuneSetup(b, row.options, row.secure), theirs)
			fmt.Fprintf(&summary, "| %s |", row.title)
			for i, rounds := range results {
				lowest, median, highest := spreadOf(rounds, "cpu-ratio")
				fmt.Fprintf(&summary, " %.2f |", median)
				fmt.Fprintf(&details, "| %s | %s | %.2f to %.2f | %s |\n", row.title, recommendedLoads[i].name, lowest, highest, detailsOf(rounds))
			}
			summary.WriteString("\n")
		})
	}
	fmt.Printf(recommendedTables, &summary, &details)
}

const recommendedTables = `
CPU of the proxy and the three servers for a command, attune divided by memcached:

| attune | at 5,000 commands a second | at full speed |
|---|---|---|
%s
Each pair is attune / memcached:

| attune | load | range of the ratio | µs of CPU for a command | in the proxy | in the client | commands a second | median get, µs |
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

// compareSetups returns the rounds of each of recommendedLoads.
func compareSetups(b *testing.B, ours, theirs *setup) [][]figures {
	results := make([][]figures, len(recommendedLoads))
	for b.Loop() {
		for i, load := range recommendedLoads {
			f := ours.measureAt(b, load.rate)
			f.include("their-", theirs.measureAt(b, load.rate))
			f.addRatios("")
			results[i] = append(results[i], f)
		}
	}
	b.ReportMetric(0, "ns/op") // hides it
	return results
}

// A setup is one proxy with its clients, and the three servers behind it.
type setup struct {
	*fullSystem
	proxyPid   int
	serverPids []int
}

// fillSetup connects the clients to the only front of a system.
func fillSetup(b *testing.B, to system, proxyPid int, serverPids []int) *setup {
	load := lookAside{meanSize: 100, sameSize: true, keysPerGet: 1, overwrites: 0.1, conns: 50, cacheMiB: 8, allFit: true, round: 2 * time.Second}
	return &setup{load.fill(b, to), proxyPid, serverPids}
}

func (s *setup) measureAt(b *testing.B, rate int) figures {
	cpu := func() (proxy, servers, clients float64) {
		return cpuMicros(b, s.proxyPid), cpuMicros(b, s.serverPids...), cpuMicros(b, os.Getpid())
	}
	s.rate = rate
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

func startMemcachedSetup(b *testing.B, path string) *setup {
	s := startProxies(b, path, 64)
	s.fronts = s.fronts[:1] // the other proxies stay idle
	var pids []int
	for _, addr := range s.servers {
		pids = append(pids, statistic(b, addr, "pid"))
	}
	return fillSetup(b, s, statistic(b, s.fronts[0], "pid"), pids)
}

// startAttuneSetup gives the proxy only the address of one follower, as it would otherwise choose the leader in some runs.
func startAttuneSetup(b *testing.B, o testbed.Options, secure bool) *setup {
	var proxyArgs []string
	if secure {
		proxyArgs = requireTLSAndLogin(b, &o)
	}
	cluster, _ := startControllers(b, o)
	follower := cluster.Nodes[0]
	if o.Level != "eventual" {
		var leader *testbed.Controller
		await(b, "a leader", func() bool {
			leader = cluster.Leader()
			return leader != nil
		})
		if leader == follower {
			follower = cluster.Nodes[1]
		}
		b.Cleanup(func() {
			if cluster.Leader() != leader {
				b.Error("the leader has changed, so the figures are not those of a follower")
			}
		})
	}
	var pids []int
	for _, n := range cluster.Nodes {
		pids = append(pids, n.Pid())
	}
	listen, proxyPid := startAttuneProxy(b, append(proxyArgs, follower.Listen))
	return fillSetup(b, system{fronts: []string{listen}}, proxyPid, pids)
}

func startAttuneProxy(b *testing.B, args []string) (listen string, pid int) {
	listen, err := testbed.FreeAddr("127.0.0.1")
	must(b, err)
	admin, err := testbed.FreeAddr("127.0.0.1")
	must(b, err)
	line := slices.Concat(defaultGC, []string{attuneBinary(b), "proxy", "--listen", listen, "--admin", admin, "--log-level", "warn"}, args)
	cmd := exec.CommandContext(b.Context(), line[0], line[1:]...)
	cmd.Env, cmd.Stderr = testbed.Environment(), os.Stderr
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
