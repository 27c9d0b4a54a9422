package controller

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// discover asks where servers are, reading the answer as clients do: by its length. A server with a name is NAME=IP:PORT.
func (c *client) discover() (version int64, servers []string) {
	c.t.Helper()
	c.send("config get cluster\r\n")
	size, err := strconv.Atoi(strings.TrimPrefix(c.line(), "CONFIG cluster 0 "))
	if err != nil {
		c.t.Fatal(err)
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(c.r, body); err != nil {
		c.t.Fatal(err)
	}
	c.want("\r\nEND\r\n")
	lines := strings.Split(string(body), "\n")
	version, err = strconv.ParseInt(lines[0], 10, 32)
	if len(lines) != 3 || lines[2] != "" || err != nil {
		c.t.Fatalf("%q, %v", body, err)
	}
	for s := range strings.FieldsSeq(lines[1]) {
		words := strings.Split(s, "|")
		if len(words) != 3 || net.ParseIP(words[1]) == nil {
			c.t.Fatalf("%q", body)
		}
		server := net.JoinHostPort(words[1], words[2])
		if words[0] != words[1] {
			server = words[0] + "=" + server
		}
		servers = append(servers, server)
	}
	return version, servers
}

// TestClientsFindTheControllers that are ready, and a larger version when these are
// others. It is the same at all of them: clients ask now here and now there.
func TestClientsFindTheControllers(t *testing.T) {
	for _, level := range []consistency.Level{consistency.Linearizable, consistency.Eventual} {
		simnet.Run(t, level.String(), func(t *testing.T) {
			var addrs []string
			for range 3 {
				addrs = append(addrs, simnet.FreeAddr(t))
			}
			nodes := startThree(t, level, func(i int, cfg *Config) {
				_, port, _ := net.SplitHostPort(addrs[i])
				cfg.Listen = []string{"0.0.0.0:" + port} // where the others are told, that is where peer is
			})
			clients := []*client{dial(t, nodes[0]), dial(t, nodes[1]), dial(t, nodes[2])}
			newest := make(map[*client]int64)
			found := func(want ...string) (version int64) {
				t.Helper()
				attunetest.Eventually(t, fmt.Sprint(want), func() bool {
					equal := true
					for i, c := range clients {
						v, servers := c.discover()
						if v < newest[c] {
							t.Fatalf("version %d, then %d", newest[c], v)
						}
						newest[c] = v
						if i == 0 {
							version = v
						}
						equal = equal && v == version && strings.Join(servers, " ") == strings.Join(want, " ")
					}
					return equal
				})
				return version
			}
			first := found(addrs...)
			// One whose clock is ahead has made a larger version of the same list.
			ahead := &nodes[2].discovery
			ahead.mu.Lock()
			ahead.advertised.Version += 100
			nodes[2].env.Cluster.Load().SetServers(ahead.advertised)
			ahead.mu.Unlock()
			attunetest.Eventually(t, "all have its version", func() bool { return found(addrs...) >= first+100 })
			first += 100
			clients = []*client{clients[0], clients[2]}
			closeAll(nodes[1])
			second := found(addrs[0], addrs[2])
			if second <= first {
				t.Errorf("version %d, then %d of others", first, second)
			}
		})
	}
}

// TestDiscoveryByTLS: a client gets addresses that speak what it speaks, and each is answered
// there.
func TestDiscoveryByTLS(t *testing.T) {
	t.Parallel()
	p := newPKI(t)
	for _, goroutines := range []bool{false, true} {
		cfg := p.config()
		cfg.Hooks.Goroutines = goroutines
		n := start(t, cfg)
		if _, servers := p.dial(t, n, nil).discover(); "tls:"+strings.Join(servers, " ") != n.Addrs()[0] {
			t.Errorf("alone, by TLS: %q, want %s", servers, n.Addrs()[0])
		}
		if _, servers := plain(t, n).discover(); strings.Join(servers, " ") != n.Addrs()[1] {
			t.Errorf("alone, without: %q, want %s", servers, n.Addrs()[1])
		}
	}
}

func TestDiscoveryOfAClusterByTLS(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		p := newPKI(t)
		conf := p.client(tlsfiles.Names{})
		conf.ServerName = "127.0.0.1"
		nodes := startThree(t, consistency.Eventual, func(i int, cfg *Config) {
			cfg.Listen, cfg.TLS = []string{"tls:0.0.0.0:0", "127.0.0.1:0"}, p.names
			if i == 1 { // the order does not matter
				cfg.Listen = []string{"127.0.0.1:0", "tls:0.0.0.0:0"}
			}
			if i == 2 {
				cfg.Listen = cfg.Listen[:1]
			}
			for j, a := range cfg.Listen { // others are told the port of the setting
				cfg.Listen[j] = strings.TrimSuffix(a, "0") + portOf(t)
			}
		})
		stats := dialAddr(t, nodes[0].env.Config.Listen[1]).stats("attune")
		if got, want := stats["listen_also_n2"], strings.Replace(nodes[1].env.Config.Listen[1], "0.0.0.0", "127.0.0.1", 1); got != want {
			t.Errorf("stats attune has %q as the other address of n2, want %s", got, want)
		}
		for _, secure := range []bool{true, false} {
			var want []string
			for _, n := range nodes {
				for _, a := range n.env.Config.Listen {
					if a, its := config.SplitTLS(a); its == secure {
						want = append(want, strings.Replace(a, "0.0.0.0", "127.0.0.1", 1))
					}
				}
			}
			ask := func(addr string) *client {
				if !secure {
					return dialAddr(t, addr)
				}
				c := tls.Client(simnet.Dial(t, addr), conf)
				return &client{Conn: c, r: bufio.NewReader(c), t: t}
			}
			for _, addr := range want {
				c := ask(addr)
				attunetest.Eventually(t, fmt.Sprint("all with TLS: ", secure), func() bool {
					_, servers := c.discover()
					return strings.Join(servers, " ") == strings.Join(want, " ")
				})
			}
		}
	})
}

func portOf(t *testing.T) string {
	_, port, _ := net.SplitHostPort(simnet.FreeAddr(t))
	return port
}

// TestDiscoveryInBinary: Amazon's clients that speak binary have an opcode for it.
func TestDiscoveryInBinary(t *testing.T) {
	t.Parallel()
	n := start(t, testConfig(t))
	c := dial(t, n)
	host, port, _ := net.SplitHostPort(n.Addrs()[0])
	list := fmt.Sprintf("%d\n%s|%s|%s\n", n.env.Started.Unix(), host, host, port)
	c.ask("\x80\x60\x00\x07\x00\x00\x00\x00\x00\x00\x00\x07opaq"+strings.Repeat("\x00", 8)+"cluster",
		"\x81\x60\x00\x00\x04\x00\x00\x00\x00\x00\x00"+string(rune(4+len(list)))+"opaq"+strings.Repeat("\x00", 12)+list)
	c.ask("\x80\x60\x00\x04\x00\x00\x00\x00\x00\x00\x00\x04opaq"+strings.Repeat("\x00", 8)+"else",
		"\x81\x60\x00\x00\x00\x00\x00\x01\x00\x00\x00\x09opaq"+strings.Repeat("\x00", 8)+"Not found")
}

// TestDiscoveryOfOne: alone, it is where the client has reached it.
func TestDiscoveryOfOne(t *testing.T) {
	t.Parallel()
	for _, goroutines := range []bool{false, true} {
		cfg := testConfig(t)
		cfg.Hooks.Goroutines = goroutines
		cfg.Listen = []string{"unix:" + filepath.Join(t.TempDir(), "s"), "0.0.0.0:0"}
		n := start(t, cfg)
		_, port, _ := net.SplitHostPort(n.Addrs()[1])
		conn, err := net.Dial("tcp", "127.0.0.1:"+port)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		c := &client{Conn: conn, r: bufio.NewReader(conn), t: t}
		if version, servers := c.discover(); version < 1 || strings.Join(servers, " ") != "127.0.0.1:"+port {
			t.Errorf("version %d, %q", version, servers)
		}
		if _, servers := dial(t, n).discover(); len(servers) != 0 {
			t.Errorf("over a unix socket: %q", servers)
		}
	}
}

// TestDiscoveryWithoutReadyControllers returns the last list: there is no better one.
func TestDiscoveryWithoutReadyControllers(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		cfg := clusterConfig(t, consistency.Linearizable)
		cfg.Listen = []string{simnet.FreeAddr(t)}
		n := start(t, cfg)
		version, servers := dial(t, n).discover()
		if strings.Join(servers, " ") != cfg.Listen[0] {
			t.Fatal(servers)
		}
		for range 100 { // the engine, which knows better, sees to it at times
			n.env.Cluster.Load().SetReady(false)
			if v, s := n.servers("", portKind{}); v != version || len(s) != 1 {
				t.Fatalf("version %d, then %d: %v", version, v, s)
			}
		}
	})
}

// awaitServers waits until a client at addr is sent to want.
func awaitServers(t *testing.T, addr string, want ...string) {
	t.Helper()
	c := dialAddr(t, addr)
	attunetest.Eventually(t, fmt.Sprint(addr, " lists ", want), func() bool {
		_, servers := c.discover()
		return strings.Join(servers, " ") == strings.Join(want, " ")
	})
}

func TestDiscoveryHasTheIPAddressesOfNames(t *testing.T) {
	t.Parallel()
	var want []string
	nodes := startThree(t, consistency.Eventual, func(i int, cfg *Config) {
		port := portOf(t)
		cfg.Listen = []string{"localhost:" + port}
		if i == 2 {
			cfg.Listen, cfg.PeerAdvertise = []string{"0.0.0.0:" + port}, "localhost:0"
		}
		want = append(want, "localhost=127.0.0.1:"+port)
	})
	for i := range nodes {
		awaitServers(t, strings.TrimPrefix(want[i], "localhost="), want...)
	}
}

func TestDiscoveryKeepsTheFlushPrefixes(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		var wide, narrow [3]string
		nodes := startThree(t, consistency.Eventual, func(i int, cfg *Config) {
			wide[i], narrow[i] = simnet.FreeAddr(t), simnet.FreeAddr(t)
			cfg.Listen = [][]string{
				{wide[i], narrow[i] + "?flush-prefix=a:&flush-prefix=b:"},
				{narrow[i] + "?flush-prefix=b:&flush-prefix=a:", wide[i]},
				{wide[i], simnet.FreeAddr(t) + "?flush-prefix=a:&read=causal", narrow[i] + "?flush-prefix=a:"},
			}[i]
		})
		awaitServers(t, wide[0], wide[:]...)
		awaitServers(t, narrow[0], narrow[:2]...)
		awaitServers(t, narrow[1], narrow[:2]...)
		awaitServers(t, narrow[2], narrow[2])
		closeAll(nodes[1])
		awaitServers(t, narrow[0], narrow[0])
	})
}

// The last of these ports does not fit into the announcement of a member.
func TestDiscoveryOfOneKeepsTheFlushPrefixes(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		for _, cfg := range []Config{testConfig(t), clusterConfig(t, consistency.Eventual)} {
			for i := range 20 {
				cfg.Listen = append(cfg.Listen, fmt.Sprint(simnet.FreeAddr(t), "?flush-prefix=", i))
			}
			for _, addr := range start(t, cfg).Addrs()[1:] {
				awaitServers(t, addr, addr)
			}
		}
	})
}

func TestDiscoveryTakesPortsOfEarlierReleasesToFlushAll(t *testing.T) {
	var list serverList
	list.addMember(&members.Member{Listen: "10.0.0.1:8000"})
	if len(list.of(portKind{})) != 1 || len(list.of(portKind{scope: 1})) != 0 {
		t.Errorf("%+v", list)
	}
}
