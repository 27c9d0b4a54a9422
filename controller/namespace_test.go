package controller

import (
	"bufio"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/internal/access/tlsfiles"
	attuneproxy "github.com/attunekv/attune/proxy"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// withNamespaces gives cfg two further addresses of the same kind, for shop and logins.
func withNamespaces(cfg Config) Config {
	first := cfg.Listen[0]
	cfg.Listen = []string{first, first + "?namespace=shop", first + "?namespace=logins"}
	return cfg
}

// dialNamespaces connects to the addresses of withNamespaces.
func dialNamespaces(t *testing.T, n *Node) (all, shop, logins *client) {
	return dial(t, n), dialAddr(t, n.Addrs()[1]), dialAddr(t, n.Addrs()[2])
}

// wantValue checks the value of a key; "" is a miss.
func (c *client) wantValue(key, want string) {
	c.t.Helper()
	if got := c.get(key); string(got) != want {
		c.t.Errorf("%.40s is %.40q, want %.40q", key, got, want)
	}
}

func TestNamespacesSeparateKeysAndFlushes(t *testing.T) {
	t.Parallel()
	const binaryDelete, binaryFlush = 0x04, 0x08
	long, large := strings.Repeat("k", 249), pattern(200_000, 1)
	encoded := base64.StdEncoding.EncodeToString([]byte("attune:flush:c"))
	eachDriver(t, func(t *testing.T, cfg Config) {
		cfg = withNamespaces(cfg)
		cfg.Listen[1] += "&flush-by-delete"
		n := start(t, cfg)
		all, shop, logins := dialNamespaces(t, n)
		binary := dialAddr(t, n.Addrs()[1])
		all.set("cart", []byte("plain"))
		logins.set("cart", []byte("logins"))
		for _, flush := range []struct {
			by             *client
			command, reply string
		}{
			{shop, "flush_all\r\n", "OK\r\n"},
			{shop, "flush_prefix c\r\n", "OK\r\n"},
			{shop, "delete attune:flush:c\r\n", "DELETED\r\n"},
			{shop, "md attune:flush:c k\r\n", "HD kattune:flush:c\r\n"},
			{shop, "md " + encoded + " b\r\n", "HD\r\n"},
			{binary, packet(binaryFlush, "", ""), answer(binaryFlush, 0, "")},
			{binary, packet(binaryDelete, "attune:flush:c", ""), answer(binaryDelete, 0, "")},
		} {
			shop.set("cart", []byte("shop"))
			all.wantValue("shop:cart", "shop")
			flush.by.ask(flush.command, flush.reply)
			shop.wantValue("cart", "")
		}
		shop.ask("flush_prefix logins:\r\nflush_all 5\r\n", "OK\r\nCLIENT_ERROR flush_all takes no delay in a namespace\r\n")
		shop.ask("flush_prefix "+long[:222]+"\r\nflush_prefix "+long[:223]+"\r\n", "OK\r\nCLIENT_ERROR bad command line format\r\n")
		shop.wantValue("logins:cart", "")
		all.wantValue("cart", "plain")
		logins.wantValue("cart", "logins")

		shop.set(long+"a", []byte("a"))
		shop.set(long+"b", large)
		shop.ask("get "+long+"a\r\n", "VALUE "+long+"a 0 1\r\na\r\nEND\r\n")
		shop.wantValue(long+"b", string(large))

		var get, want strings.Builder // more keys than one batch has
		for i := range 300 {
			key := fmt.Sprint("key", i)
			shop.send("set " + key + " 0 0 1 noreply\r\nv\r\n")
			get.WriteString(" " + key)
			want.WriteString("VALUE " + key + " 0 1\r\nv\r\n")
		}
		shop.ask("get"+get.String()+"\r\n", want.String()+"END\r\n")
		logins.ask("get"+get.String()+"\r\n", "END\r\n")

		all.ask("flush_all\r\n", "OK\r\n")
		logins.wantValue("cart", "")
	})
}

func TestNamespaceListsAndWatchesOnlyItsKeys(t *testing.T) {
	t.Parallel()
	n := start(t, withNamespaces(testConfig(t)))
	all, shop, logins := dialNamespaces(t, n)
	watcher := dialAddr(t, n.Addrs()[1])
	all.ask("stats detail on\r\n", "OK\r\n")
	watcher.ask("watch mutations\r\n", "OK\r\n")
	all.set("shops:secret", []byte("v"))
	logins.set("secret:1", []byte("v"))
	shop.set("shop:1", []byte("v"))

	if got := watcher.watched(); !strings.HasPrefix(got, "type=item_store key=shop%3A1 ") {
		t.Errorf("watch shows %q", got)
	}
	shop.ask("lru_crawler mgdump all\r\n", "OK\r\nmg shop:1\r\nEN\r\n")
	shop.ask("stats cachedump 1 1\r\n", "ITEM shop:1 [1 b; 0 s]\r\nEND\r\n")
	shop.ask("stats detail dump\r\n", "PREFIX shop get 0 hit 0 set 1 del 0\r\nEND\r\n")
	logins.ask("stats detail dump\r\n", "PREFIX secret get 0 hit 0 set 1 del 0\r\nEND\r\n")
	all.ask("stats detail dump\r\n", "PREFIX logins get 0 hit 0 set 1 del 0\r\nPREFIX shop get 0 hit 0 set 1 del 0\r\nPREFIX shops get 0 hit 0 set 1 del 0\r\nEND\r\n")
	shop.ask("lru_crawler metadump all\r\n", "OK\r\n")
	if got := shop.watched(); !strings.HasPrefix(got, "key=shop:1 ") {
		t.Errorf("metadump shows %q", got)
	}
	shop.want("END\r\n")

	// The listed form of a long key names the same item.
	logins.ask("flush_all\r\n", "OK\r\n")
	logins.set(strings.Repeat("k", 250), []byte("long"))
	logins.ask("lru_crawler mgdump all\r\n", "OK\r\nmg ")
	listed := logins.skipTo("EN")
	logins.wantValue(listed[0], "long")
}

func TestNamespaceWithTLSUsersAndAKeyspace(t *testing.T) {
	t.Parallel()
	const denied = "CLIENT_ERROR permission denied\r\n"
	pki := newPKI(t)
	cfg, cluster := withNamespaces(pki.config()), clusterConfig(t, consistency.Eventual)
	cfg.Level, cfg.Peer, cfg.Gossip, cfg.Join = cluster.Level, cluster.Peer, cluster.Gossip, cluster.Join
	cfg.Keyspaces = tableOf(t, "shop: level=linearizable")
	cfg.AuthFile = authFile(t, "shop:p prefix=shop:")
	n := start(t, cfg)
	at := func(port int) *client {
		conn, err := tls.Dial("tcp", strings.TrimPrefix(n.Addrs()[port], "tls:"), pki.client(tlsfiles.Names{}))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		c := &client{Conn: conn, r: bufio.NewReader(conn), t: t}
		c.ask(login("shop", "p"), "STORED\r\n")
		return c
	}
	all, shop, logins := at(0), at(1), at(2)
	shop.set("cart", []byte("v"))
	all.wantValue("shop:cart", "v")
	shop.ask("lru_crawler mgdump all\r\n", "OK\r\nmg cart\r\nEN\r\n")
	shop.ask("flush_all\r\nget cart\r\n", "OK\r\nEND\r\n")
	for _, command := range []string{"delete shop:cart", "flush_all", "lru_crawler mgdump all"} {
		logins.ask(command+"\r\n", denied)
	}
	got := []string{shop.stats("")["consistency"], logins.stats("")["consistency"]}
	if !slices.Equal(got, []string{"linearizable", "eventual"}) {
		t.Errorf("stats have %q", got)
	}
}

func TestNamespaceThroughTheProxy(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		n := start(t, withNamespaces(testConfig(t)))
		all, shop := dial(t, n), dialAddr(t, StartProxy(t, attuneproxy.Options{}, n.Addrs()[1]))
		all.set("cart", []byte("plain"))
		shop.ask("set cart 0 0 4\r\nshop\r\nget cart\r\n", "STORED\r\nVALUE cart 0 4\r\nshop\r\nEND\r\n")
		all.wantValue("shop:cart", "shop")
		shop.ask("flush_all\r\nget cart\r\n", "OK\r\nEND\r\n")
		all.wantValue("cart", "plain")
	})
}

func TestPeerWithoutTheNamespaceIsReportedAndNotDiscovered(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		var ports []string
		nodes := startThree(t, consistency.Eventual, func(i int, cfg *Config) {
			ports = append(ports, simnet.FreeAddr(t))
			options := []string{"?namespace=shop", "?namespace=shop", ""}
			cfg.Listen = []string{simnet.FreeAddr(t), ports[i] + options[i]}
		})
		awaitServers(t, ports[0], ports[:2]...)
		c := dial(t, nodes[0])
		attunetest.Eventually(t, "the difference is reported", func() bool {
			return strings.Contains(fmt.Sprint(c.stats("troubles")), "has other options at n3:")
		})
	})
}

func TestNamespacesBeyondTheAnnouncementAreReported(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		nodes := startThree(t, consistency.Eventual, func(i int, cfg *Config) {
			cfg.Listen = []string{simnet.FreeAddr(t)}
			for k := range []int{14, 2, 2}[i] {
				cfg.Listen = append(cfg.Listen, fmt.Sprintf("%s?namespace=n%d", simnet.FreeAddr(t), k))
			}
		})
		c := dial(t, nodes[0])
		attunetest.Eventually(t, "only the controller with many ports warns", func() bool {
			return strings.Count(fmt.Sprint(c.stats("troubles")), "too long to announce") == 1
		})
	})
}

func TestOldFleetWarmsOnlyItsNamespace(t *testing.T) {
	t.Parallel()
	withKeyspaces := clusterConfig(t, consistency.Eventual)
	withKeyspaces.Keyspaces = tableOf(t, "logins:lock: flush-all=exempt level=linearizable")
	for name, cfg := range map[string]Config{"one shard": testConfig(t), "keyspaces": withKeyspaces} {
		t.Run(name, func(t *testing.T) {
			m := attunetest.StartMemcached(t)
			old := behind(t, m)
			cfg = withNamespaces(cfg)
			cfg.Listen = append(cfg.Listen, "127.0.0.1:0?flush-prefix=a:&flush-prefix=shop:")
			cfg.WarmFrom = "memcached://" + m.Addr + patient + "&namespace=shop"
			n := start(t, cfg)
			takeOver(t, n)
			all, shop, logins := dialNamespaces(t, n)
			for _, key := range []string{"read", "deleted", "counter", "logins:read"} {
				old.set(key, []byte("1"))
			}
			for _, neighbour := range []*client{all, logins} {
				neighbour.ask("get read\r\ndelete read\r\nincr counter 1\r\n", "END\r\nNOT_FOUND\r\nNOT_FOUND\r\n")
			}
			logins.ask("flush_all\r\nflush_prefix r\r\n", "OK\r\nOK\r\n")
			if got := all.stats("attune")["old_fleet_missing"]; got != "0" {
				t.Errorf("%s reads of neighbours count as lookups", got)
			}
			shop.wantValue("read", "1")
			shop.ask("incr counter 1\r\ndelete deleted\r\n", "2\r\nDELETED\r\n")
			old.wantValue("deleted", "")
			shop.answers("flush_prefix r", "not executed: the servers of warm-from cannot flush a prefix")

			for _, flusher := range []*client{shop, all, dialAddr(t, n.Addrs()[3])} {
				old.set("flushed", []byte("1"))
				flusher.ask("flush_all\r\n", "OK\r\n")
				shop.wantValue("flushed", "")
			}
		})
	}
}
