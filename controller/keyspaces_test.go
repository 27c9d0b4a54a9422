package controller

import (
	"fmt"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

func tableOf(t testing.TB, text string) keyspace.Table {
	t.Helper()
	table, err := keyspace.ParseTable(text)
	if err != nil {
		t.Fatal(err)
	}
	return table
}

// tryChange sets the options of a keyspace or, without any, removes it. It returns why that failed, or "".
func tryChange(t *testing.T, n *Node, prefix string, options ...string) string {
	t.Helper()
	k := n.shards.Sharding()
	var id uint64
	var err error
	if len(options) == 0 {
		id, err = k.RemoveKeyspace(t.Context(), prefix)
	} else {
		id, err = k.SetKeyspace(t.Context(), prefix, options)
	}
	if err != nil {
		return err.Error()
	}
	var d *status.Placement
	attunetest.Eventually(t, "the change ends", func() bool {
		time.Sleep(20 * time.Millisecond)
		d, _ = k.Placement(t.Context())
		return d.Keyspaces.Last.ID == id && d.Keyspaces.Last.Ended
	})
	return d.Keyspaces.Last.Error
}

// change is tryChange that must succeed.
func change(t *testing.T, n *Node, prefix string, options ...string) {
	t.Helper()
	if why := tryChange(t, n, prefix, options...); why != "" {
		t.Fatalf("keyspace %q %v: %s", prefix, options, why)
	}
}

// dumped returns the keys of the cluster, in order.
func (c *client) dumped() (keys []string) {
	c.ask("lru_crawler mgdump all\r\n", "OK\r\n")
	for line := c.line(); strings.HasPrefix(line, "mg "); line = c.line() {
		keys = append(keys, line[3:])
	}
	slices.Sort(keys)
	return keys
}

// Items keep flags and cas from backend to backend, leave nothing behind, and what was deleted or flushed
// on the way stays so.
func TestMigrationKeepsItems(t *testing.T) {
	t.Parallel()
	memcached, values := attunetest.StartMemcached(t), t.TempDir()
	var c *client
	var once sync.Once
	cfg := clusterConfig(t, consistency.Linearizable)
	cfg.Shards, cfg.DataDir, cfg.Admin = 2, t.TempDir(), "127.0.0.1:0"
	cfg.KeyspaceBackends = map[string]string{"fleet": "memcached://" + memcached.Addr + patient, "disk": "pebble://" + values}
	cfg.Hooks.AfterStep = func(_ config.Change, step int) {
		if step == stepCopy {
			once.Do(func() { c.ask("flush_prefix a:f\r\nms a:f2 1\r\n2\r\n", "OK\r\nHD\r\n") })
		}
	}
	n := start(t, cfg)
	c = dial(t, n)
	for _, key := range []string{"a:kept", "a:deleted", "a:f1", "b"} {
		c.ask("ms "+key+" 1 F7 E42\r\n1\r\n", "HD\r\n")
	}
	check := func() {
		t.Helper()
		c.ask("mg a:kept v f c\r\nmg a:deleted\r\nmg a:f1\r\nmg a:f2\r\n", "VA 1 f7 c42\r\n1\r\nEN\r\nEN\r\nHD\r\n")
		attunetest.Eventually(t, "each key is listed once", func() bool { return slices.Equal(c.dumped(), []string{"a:f2", "a:kept", "b"}) })
	}
	next := watch(t, n, "a:")
	change(t, n, "a:", "backend=fleet")
	for flushed, lost := false, false; !flushed || !lost; { // a watch reports the cleanup, and the gap
		ev := next()
		flushed, lost = flushed || (ev.Verb == "flush" && ev.Key == "a:"), lost || ev.Verb == ""
	}
	c.ask("md a:deleted\r\n", "HD\r\n")
	check()
	server := behind(t, memcached)
	attunetest.Eventually(t, "memcached has the values", func() bool { return server.stats("")["curr_items"] != "0" })
	change(t, n, "a:", "backend=disk", "level=eventual")
	attunetest.Eventually(t, "memcached is empty", func() bool { return server.stats("")["curr_items"] == "0" })
	n.Close(t.Context())
	n = start(t, cfg)
	c = dial(t, n)
	check()
	change(t, n, "a:")
	check()
	attunetest.Eventually(t, "the files are gone", func() bool {
		left, _ := filepath.Glob(filepath.Join(values, "shard-*"))
		return len(left) == 0
	})
}

// `attune shards 1` prepares a cluster for keyspaces. Items survive both changes, and watches follow the
// keys to their new shard, whether it is local or on a peer.
func TestOneShardThenKeyspace(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		nodes := startThree(t, consistency.Linearizable)
		dial(t, nodes[0]).ask("ms a:kept 1 F7 E42\r\n1\r\nms b 1\r\n2\r\n", "HD\r\nHD\r\n")
		if code, body := post(t, nodes[0], "/keyspaces", url.Values{"action": {"set"}, "prefix": {"a:"}}); code != 409 || !strings.Contains(body, "attune shards 1") {
			t.Fatalf("before resharding: %d %s", code, body)
		}
		if why := reshard(t, nodes[0], 1, 3); why != "" {
			t.Fatal(why)
		}
		var watches []func() admin.WatchEvent
		for _, n := range nodes {
			awaitJSON(t, n, "/keyspaces", `{"all": [{"prefix": "", "shards": 1}]}`)
			watches = append(watches, watch(t, n, ""))
		}
		change(t, nodes[1], "a:", "level=eventual", "replicas=1")
		for i, n := range nodes {
			attunetest.Eventually(t, n.env.Config.Name+" has cut over", func() bool { return n.gate.Table().Map.Migration == nil && n.gate.State() == route.GateOpen })
			c := dial(t, n)
			c.ask("mg a:kept v f c\r\nmg b v\r\n", "VA 1 f7 c42\r\n1\r\nVA 1\r\n2\r\n")
			var lost, followed bool
			// Writes are missed until the watch has subscribed to the new shard. The marker stays in
			// shard 1, so it always arrives.
			attunetest.Eventually(t, n.env.Config.Name+" reports a gap, and writes to the new shard", func() bool {
				c.set("a:new", []byte("1"))
				c.set(n.env.Config.Name+"-marker", []byte("1"))
				for ev := watches[i](); ev.Key != n.env.Config.Name+"-marker"; ev = watches[i]() {
					lost, followed = lost || ev.Verb == "", followed || (ev.Key == "a:new" && ev.Shard > 1)
				}
				return lost && followed
			})
		}
	})
}

// A migration fails, and loses no item, if the copies exceed memory-limit or the share of their keyspace.
func TestMigrationNeedsMemory(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		cfg := clusterConfig(t, consistency.Linearizable)
		cfg.MemoryLimit, cfg.Keyspaces = 16<<20, tableOf(t, "other memory=10%")
		n := start(t, cfg)
		const items = 20
		value := pattern(500_000, 1)
		c := dial(t, n)
		for i := range items {
			c.set(fmt.Sprint("k", i), value)
		}
		intact := func() {
			t.Helper()
			c := dial(t, n)
			for i := range items {
				if string(c.get(fmt.Sprint("k", i))) != string(value) {
					t.Fatalf("k%d is lost", i)
				}
			}
		}
		fails := func(want, prefix, option string) {
			t.Helper()
			if why := tryChange(t, n, prefix, option); !strings.Contains(why, want) {
				t.Fatalf("%q %s: the error is %q, want %q", prefix, option, why, want)
			}
			intact()
		}
		change(t, n, "", "eviction=none")
		fails("raise memory-limit", "", "level=sequential")
		fails("add the option memory=", "k", "memory=10%")
		cfg.MemoryLimit *= 2
		if err := n.Reconfigure(cfg); err != nil {
			t.Fatal(err)
		}
		change(t, n, "", "level=sequential")
		intact()
	})
}

func TestAnotherTableIsOverruledWithAWarning(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		cfg := clusterConfig(t, consistency.Linearizable)
		cfg.Keyspaces = tableOf(t, "a ttl=1s")
		n := start(t, cfg)
		change(t, n, "a", "ttl=2s")
		for i, c := range []struct{ table, want string }{
			{"a ttl=3s", "the settings have [a level=linearizable shards=1 ttl=3s], the cluster [a level=linearizable shards=1 ttl=2s]"},
			{"a ttl=1s", "the settings have [a level=linearizable shards=1 ttl=1s]"}, // what the cluster had
			{"", "only the cluster has [a "},
		} {
			other := clusterConfig(t, consistency.Linearizable)
			other.Name, other.Join, other.Expect, other.Keyspaces, other.DataDir = fmt.Sprint("other", i), cfg.Join, 2, tableOf(t, c.table), t.TempDir()
			joined := start(t, other)
			if ttl := joined.gate.Table().Map.Spaces[0].TTL; ttl != 2*time.Second {
				t.Errorf("%q: ttl %v", c.table, ttl)
			}
			troubles := joined.describer.Status(t.Context(), status.Request{Sections: status.WithTroubles}).Troubles
			if !strings.Contains(fmt.Sprint(troubles), c.want) {
				t.Errorf("%q: %v", c.table, troubles)
			}
		}
	})
}

func TestLimitsOfKeyspaces(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		cfg := clusterConfig(t, consistency.Eventual)
		cfg.MemoryLimit, cfg.AuthFile = 64<<20, authFile(t, "ann:a", "bob:b")
		cfg.Keyspaces = tableOf(t, "t: ttl=1000s max-ttl=2000s, s: max-item-size=4, r: read-only=ann, m: memory=10%")
		n := start(t, cfg)
		ann, c := dial(t, n), dial(t, n)
		ann.ask(login("ann", "a"), "STORED\r\n")
		c.ask(login("bob", "b"), "STORED\r\n")
		for _, step := range []struct {
			command string
			ttl     int
		}{
			{"mg t:k N0", 1000}, {"ms t:k 1 T500\r\n1", 500}, {"ms t:k 1\r\n1", 1000}, {"touch t:k 9999", 2000}, {"md t:k x", 1000},
			{fmt.Sprint("touch t:k ", time.Now().Unix()+9999), 2000}, {"mg t:k", 2000}, {"append t:k 0 0 1\r\n1", 2000},
		} {
			c.send(step.command + "\r\nmg t:k t\r\n")
			c.line()
			var ttl int
			fmt.Sscanf(c.line(), "HD t%d", &ttl)
			if ttl > step.ttl || ttl < step.ttl-200 {
				t.Errorf("after %q: %d s, want %d", step.command, ttl, step.ttl)
			}
		}
		c.ask("set s:k 0 0 4\r\n1234\r\nappend s:k 0 0 1\r\n5\r\n", "STORED\r\nNOT_STORED\r\n")
		c.ask("set s:k 0 0 5\r\n12345\r\nmg s:k\r\n", "SERVER_ERROR object too large for cache\r\nEN\r\n")

		c.set("r:k", []byte("1"))
		for _, command := range []string{"delete r:k", "gat 1 r:k", "mg r:new N1", "flush_all", "flush_prefix r"} {
			ann.answers(command, "permission denied")
		}
		ann.ask("mg r:k\r\nflush_prefix s:\r\nms other 1\r\n1\r\n", "HD\r\nOK\r\nHD\r\n")

		for i := range cfg.MemoryLimit / 90_000 {
			c.set(fmt.Sprint("m:", i), make([]byte, 100_000))
		}
		attunetest.Eventually(t, "m: leaves room for the others", func() bool {
			return n.gate.Table().Route(&attune.Key{Text: []byte("m:")}).Replica.Room.Usage() <= cfg.MemoryLimit/16*15
		})
		c.ask("mg other\r\nflush_all\r\nmg other\r\nmg r:k\r\n", "HD\r\nOK\r\nEN\r\nEN\r\n")
	})
}

func TestKeyspacesByAdminAndInBinary(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		cfg := clusterConfig(t, consistency.Linearizable)
		cfg.Admin, cfg.Keyspaces = "127.0.0.1:0", tableOf(t, "ab max-item-size=4")
		n := start(t, cfg)
		c := dial(t, n)
		for _, key := range []string{"a", "ab", "b"} {
			c.set(key, []byte("1"))
		}
		dial(t, n).ask(packet(0x0e, "ab", "12345"), answer(0x0e, 0x03, "Too large."))
		for prefix, want := range map[string]int{"a": 200, "": 400, "b\r\nflush_all": 400} {
			if code, body := post(t, n, "/flush", url.Values{"prefix": {prefix}}); code != want {
				t.Errorf("%q: %d %s", prefix, code, body)
			}
		}
		c.ask("mg a\r\nmg ab\r\nmg b\r\n", "EN\r\nEN\r\nHD\r\n")
	})
}

// No replica of the new shards issues a lower cas than the old ones did, even if their clock was ahead by
// more than max-skew.
func TestMigrationFromAClockAhead(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		nodes := startThree(t, consistency.Linearizable, func(_ int, cfg *Config) { cfg.Keyspaces = tableOf(t, "a:") })
		set := func(n *Node, key string) uint64 {
			cas, _ := strconv.ParseUint(dial(t, n).answers("ms "+key+" 1 c\r\n1", "HD c")[4:], 10, 64)
			return cas
		}
		key := attune.Key{Text: []byte("a:ahead")}
		ahead := set(nodes[0], "a:ahead") + uint64(time.Hour.Milliseconds())<<22
		attunetest.Eventually(t, "the versions are an hour ahead", func() bool {
			sh := nodes[0].gate.Table().Route(&key)
			_, err := sh.Do(t.Context(), attune.Op{Verb: attune.Set, Mode: attune.Copy, Key: key, Value: []byte{}, Compare: ahead})
			return err == nil
		})
		change(t, nodes[0], "a:", "level=causal")
		for _, n := range nodes {
			if cas := set(n, "a:"+n.env.Config.Name); cas <= ahead {
				t.Errorf("%s issues cas %d after %d", n.env.Config.Name, cas, ahead)
			}
		}
	})
}

// stepCopy is the step of a migration after which the items are copied, and commands are not held yet.
const stepCopy = 2

func TestChangeOfLevelKeepsItemsAndTheirTTLs(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		nodes := startThree(t, consistency.Eventual, func(_ int, cfg *Config) { cfg.Shards = 2 })
		dial(t, nodes[0]).ask("ms kept 1 F7\r\n1\r\nms brief 1 T60\r\n2\r\n", "HD\r\nHD\r\n")
		expiry := time.Now().Add(time.Minute)
		change(t, nodes[0], "", "level=linearizable")
		time.Sleep(time.Until(expiry) - 2*time.Second)
		for _, n := range nodes {
			dial(t, n).ask("mg kept v f t\r\nmg brief v\r\n", "VA 1 f7 t-1\r\n1\r\nVA 1\r\n2\r\n")
		}
		time.Sleep(4 * time.Second)
		for _, n := range nodes {
			dial(t, n).answers("mg brief", "EN")
		}
	})
}

// The lock is free during the migration, so no item carries its version to the new shard.
func TestFencingTokenGrowsAcrossAMigration(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		n := startThree(t, consistency.Linearizable, func(_ int, cfg *Config) { cfg.Keyspaces = tableOf(t, "a:") })[0]
		c := dial(t, n)
		lockAndUnlock := func() uint64 {
			token, _ := strconv.ParseUint(c.answers("ms a:lock 1 T30 ME c\r\n1", "HD c")[len("HD c"):], 10, 64)
			c.answers("md a:lock", "HD")
			return token
		}
		key := attune.Key{Text: []byte("a:lock")}
		anHourAhead := lockAndUnlock() + uint64(time.Hour.Milliseconds())<<22
		sh := n.gate.Table().Route(&key)
		if _, err := sh.Do(t.Context(), attune.Op{Verb: attune.Set, Mode: attune.Copy, Key: key, Value: []byte{}, Compare: anHourAhead}); err != nil {
			t.Fatal(err)
		}
		c.answers("md a:lock", "HD")
		before := lockAndUnlock()
		change(t, n, "a:")
		if after := lockAndUnlock(); before <= anHourAhead || after <= before {
			t.Errorf("the tokens are %d and then %d, want them to grow from %d", before, after, anHourAhead)
		}
	})
}
