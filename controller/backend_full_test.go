package controller

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/admin/web"
	"github.com/attunekv/attune/lab/testbed"
	"github.com/attunekv/attune/test/attunetest"
)

// awaitFilled waits until the servers of each controller have all its values.
func awaitFilled(t *testing.T, nodes ...*Node) {
	t.Helper()
	for _, n := range nodes {
		attunetest.Eventually(t, "the backend is filled", func() bool {
			var view web.View
			_, body := httpGet(t, n, "/api/node?check=1")
			if err := json.Unmarshal([]byte(body), &view); err != nil {
				t.Fatal(err)
			}
			return !view.FillPending && (view.Repairs == nil || view.Repairs.Waiting == 0)
		})
	}
}

// smallServer is a real memcached or Redis of 16 MiB.
type smallServer struct {
	*testbed.Daemon
	url          string
	flush        string // the command
	probe, found string // the command for the record of a key, and its reply if there is one
}

// startSmall starts a memcached, or else a Redis with kind as its maxmemory-policy.
func startSmall(t *testing.T, kind string) smallServer {
	if kind == "memcached" {
		m := attunetest.StartMemcached(t, "-m", "16")
		return smallServer{&m.Daemon, "memcached://" + m.Addr + patient, "flush_all", "mg %s u", "HD"}
	}
	v := attunetest.StartValkey(t, "--maxmemory", "16mb", "--maxmemory-policy", kind)
	return smallServer{&v.Daemon, "valkey://" + v.Addr + patient, "FLUSHALL", "EXISTS attune:%s", ":1"}
}

// trio is three controllers with a small server each, and no hot cache.
type trio struct {
	t       *testing.T
	kind    string // of the servers
	nodes   []*Node
	configs [3]Config
	servers [3]smallServer
}

// trioValue is the value of all items. A small server holds about 550 of them.
var trioValue = pattern(20_000, 0)

// eachTrio runs a test over some kinds of servers, levels and numbers of shards, or over all in the long run.
func eachTrio(t *testing.T, keyspaces string, short []string, test func(t *testing.T, tr *trio)) {
	for _, kind := range []string{"allkeys-lru", "noeviction", "memcached"} {
		for _, level := range allLevels {
			for _, shards := range []int{1, 2} {
				name := fmt.Sprintf("%s,%v,%d", kind, level, shards)
				if !long && !slices.Contains(short, name) {
					continue
				}
				t.Run(name, func(t *testing.T) {
					tr := &trio{t: t, kind: kind}
					tr.nodes = startThree(t, level, func(i int, cfg *Config) {
						tr.servers[i] = startSmall(t, kind)
						cfg.Backend, cfg.HotCache = tr.servers[i].url, 0
						cfg.Shards, cfg.Keyspaces = shards, tableOf(t, keyspaces)
						cfg.WriteAcks = consistency.AllAcks // so no test has to wait for replication
						tr.configs[i] = *cfg
					})
					// Cleanups would stop newer servers before the controllers, which would then wait for the backend's timeout.
					defer closeAll(tr.nodes...)
					test(t, tr)
				})
			}
		}
	}
}

func (tr *trio) must(err error) {
	tr.t.Helper()
	if err != nil {
		tr.t.Fatal(err)
	}
}

// write stores n items at the second controller. The TTL is in seconds.
func (tr *trio) write(prefix string, n, ttl int) (keys []string) {
	c := dial(tr.t, tr.nodes[1])
	defer c.Close()
	for i := range n {
		keys = append(keys, fmt.Sprint(prefix, i))
		c.ask(fmt.Sprintf("set %s 0 %d %d\r\n%s\r\n", keys[i], ttl, len(trioValue), trioValue), "STORED\r\n")
	}
	return keys
}

// indexed divides keys by whether a controller has an item. It reads no value, so it repairs nothing.
func (tr *trio) indexed(n *Node, keys []string) (present, absent []string) {
	return tr.divide(n.Addrs()[0], "mg %s u", "HD", keys)
}

// lacks returns for how many of some keys a server has no record.
func (tr *trio) lacks(s smallServer, keys []string) int {
	names := slices.Clone(keys)
	if tr.configs[0].Shards > 1 {
		for i, key := range keys {
			names[i] = fmt.Sprintf("~%d~%s", tr.nodes[0].gate.Table().Number(&attune.Key{Text: []byte(key)}), key)
		}
	}
	_, absent := tr.divide(s.Addr, s.probe, s.found, names)
	return len(absent)
}

func (tr *trio) flush(s smallServer) { dialAddr(tr.t, s.Addr).answers(s.flush, "OK") }

func (tr *trio) divide(addr, probe, found string, keys []string) (present, absent []string) {
	c := dialAddr(tr.t, addr)
	defer c.Close()
	var probes strings.Builder
	for _, key := range keys {
		fmt.Fprintf(&probes, probe+"\r\n", key)
	}
	c.send(probes.String())
	for _, key := range keys {
		if c.line() == found {
			present = append(present, key)
		} else {
			absent = append(absent, key)
		}
	}
	return present, absent
}

// read wants the value of each key from each of some controllers.
func (tr *trio) read(keys []string, nodes ...*Node) {
	tr.t.Helper()
	for _, n := range nodes {
		c := dial(tr.t, n)
		for _, key := range keys {
			if got := c.get(key); !bytes.Equal(got, trioValue) {
				tr.t.Fatalf("%s has %d bytes of %s", n.env.Config.Name, len(got), key)
			}
		}
		c.Close()
	}
}

// Three times as much is written as the servers hold. All commands agree on which keys exist, and these survive
// whatever happens to one server at a time.
func TestFullServers(t *testing.T) {
	attunetest.Slow(t)
	short := []string{"allkeys-lru,linearizable,1", "noeviction,eventual,2", "memcached,linearizable,1"}
	eachTrio(t, "", short, func(t *testing.T, tr *trio) {
		written := tr.write("k", 2400, 0)
		awaitFilled(t, tr.nodes...)
		var kept, evicted []string
		attunetest.Eventually(t, "all controllers count the items that exist, and the rest as evicted", func() bool {
			kept, evicted = tr.indexed(tr.nodes[0], written)
			return !slices.ContainsFunc(tr.nodes, func(n *Node) bool {
				c := dial(t, n)
				defer c.Close()
				stats := c.stats("")
				return stats["curr_items"] != strconv.Itoa(len(kept)) || stats["evictions"] != strconv.Itoa(len(evicted))
			})
		})
		if len(kept)*len(trioValue) < 8<<20 {
			t.Errorf("only %d items are kept", len(kept))
		}
		if items, _ := saved(t, tr.nodes[1]); len(items) != len(kept) {
			t.Errorf("the snapshot has %d of %d items", len(items), len(kept))
		}
		holdsAll := func(i int, after string) {
			t.Helper()
			awaitFilled(t, tr.nodes[i])
			if got := tr.lacks(tr.servers[i], kept); got > 0 {
				t.Fatalf("after %s, n%d is filled, but lacks %d of %d records", after, i+1, got, len(kept))
			}
		}
		for i, server := range tr.servers {
			tr.must(server.Kill())
			tr.must(server.Start())
			holdsAll(i, "a restart")
		}
		tr.flush(tr.servers[1])
		attunetest.Eventually(t, "a flushed server is refilled unasked", func() bool { return tr.lacks(tr.servers[1], kept) == 0 })

		former := tr.servers
		for i, n := range tr.nodes {
			tr.servers[i] = startSmall(t, tr.kind)
			tr.configs[i].Backend = tr.servers[i].url
			tr.must(n.Reconfigure(tr.configs[i]))
		}
		for i := range former {
			holdsAll(i, "a change of servers")
			tr.flush(former[i])
		}

		tr.read(kept, tr.nodes[2])
		tr.must(tr.servers[2].Kill())
		tr.read(kept, tr.nodes[:2]...)
		c := dial(t, tr.nodes[1])
		asked := c.stats("attune")["store_asked_others"]
		c.ask("get "+strings.Join(evicted, " ")+"\r\n", "END\r\n")
		for _, key := range evicted[:20] {
			const commands = "mg K\r\ntouch K 0\r\nincr K 1\r\nappend K 0 0 1\r\nv\r\nadd K 0 0 1\r\nv\r\n"
			c.ask(strings.ReplaceAll(commands, "K", key), "EN\r\nNOT_FOUND\r\nNOT_FOUND\r\nNOT_STORED\r\nSTORED\r\n")
		}
		if now := c.stats("attune")["store_asked_others"]; now != asked {
			t.Errorf("evicted keys raise the requests to peers from %s to %s", asked, now)
		}
		tr.must(tr.servers[2].Start()) // for the writes that wait for it
	})
}

// The sessions are read at n1 only, so the servers of its peers never see that they are in use.
func TestBulkFullServersKeepSessionsInUse(t *testing.T) {
	eachTrio(t, "", []string{"allkeys-lru,causal,1"}, func(t *testing.T, tr *trio) {
		sessions := tr.write("session", 30, 0)
		for round := range 20 {
			tr.read(sessions, tr.nodes[0])
			tr.write(fmt.Sprint("filler", round, "-"), 50, 0)
			awaitFilled(t, tr.nodes...)
		}
		for i, server := range tr.servers { // each server is a sidecar
			closeAll(tr.nodes[i])
			tr.must(server.Kill())
			tr.must(server.Start())
			tr.nodes[i] = start(t, tr.configs[i])
			if tr.configs[i].Shards > 1 {
				awaitReplicas(t, tr.nodes[i], 3)
			}
			awaitFilled(t, tr.nodes...)
			tr.read(sessions, tr.nodes[0])
		}
		tr.read(sessions, tr.nodes...)
		closeAll(tr.nodes...)
	})
}

func TestBulkFullServersKeepAKeyspaceWithoutEviction(t *testing.T) {
	eachTrio(t, "sess: eviction=none", []string{"allkeys-lru,sequential,1"}, func(t *testing.T, tr *trio) {
		sessions := tr.write("sess:", 100, 0) // more than its share of a tenth
		tr.write("other", 1000, 0)
		tr.read(sessions, tr.nodes...)
	})
}

// The items that have not expired would always fit.
func TestBulkFullServersLoseExpiredItemsFirst(t *testing.T) {
	eachTrio(t, "", []string{"noeviction,linearizable,1"}, func(t *testing.T, tr *trio) {
		lasting := tr.write("lasting", 200, 0)
		for round := range 3 {
			brief := tr.write(fmt.Sprint("brief", round, "-"), 250, 1)
			attunetest.Eventually(t, "the last brief item expires", func() bool {
				present, _ := tr.indexed(tr.nodes[1], brief[len(brief)-1:])
				return present == nil
			})
		}
		tr.read(lasting, tr.nodes...)
	})
}

func TestFirstValueMayBeLarge(t *testing.T) {
	t.Parallel()
	nodes := startThree(t, consistency.Eventual, func(_ int, cfg *Config) {
		cfg.Backend = "memcached://" + attunetest.StartMemcached(t, "-I", "4m").Addr + patient
		cfg.MaxItemSize = 4 << 20
	})
	dial(t, nodes[0]).set("k", make([]byte, 2_000_000))
}
