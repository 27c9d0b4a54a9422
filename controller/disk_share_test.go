package controller

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/policy"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// sized is the URL of a backend of the smallest size, which has room for about 200 largeValues.
func sized(dir string) string { return "pebble://" + dir + "?size=64MiB" }

var largeValue = incompressible(200_000)

// More is written than the size.
func TestBulkPebbleWithASizeEvicts(t *testing.T) {
	for name, c := range map[string]struct {
		level  consistency.Level
		shards int
	}{"one shard": {consistency.Linearizable, 1}, "shards": {consistency.Eventual, 2}} {
		simnet.Run(t, name, func(t *testing.T) {
			var dirs [3]string
			nodes := startThree(t, c.level, func(i int, cfg *Config) {
				dirs[i] = t.TempDir()
				cfg.Backend, cfg.Shards = sized(dirs[i]), c.shards
			})
			writer := dial(t, nodes[0])
			for i := range 360 {
				writer.set(fmt.Sprint("k", i), largeValue)
			}
			attunetest.Eventually(t, "all have the same items, within their size", func() bool {
				items := writer.stats("")["curr_items"]
				for i, n := range nodes {
					if dial(t, n).stats("")["curr_items"] != items || filesSize(dirs[i]) > kvadapter.LeastSize {
						return false
					}
				}
				return true
			})
			kept, reader := 0, dial(t, nodes[2])
			for i := range 360 {
				if bytes.Equal(reader.get(fmt.Sprint("k", i)), largeValue) {
					kept++
				}
			}
			if kept < 120 || kept > 240 {
				t.Errorf("%d values are kept", kept)
			}
		})
	}
}

func TestBulkKeyspacesBorrowTheFreeSizeOfPebble(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		cfg, dir := clusterConfig(t, consistency.Linearizable), t.TempDir()
		cfg.Backend, cfg.Keyspaces = sized(dir), tableOf(t, "img: memory=25%")
		c := dial(t, start(t, cfg))
		fill := func(prefix string, n int) {
			for i := range n {
				c.set(fmt.Sprint(prefix, i), largeValue)
			}
		}
		fill("img:", 140)
		if n := c.stats("")["evictions"]; n != "0" {
			t.Errorf("%s items are evicted from a disk with room", n)
		}
		fill("k", 220)
		attunetest.Eventually(t, "the borrower has its share, and the files their size", func() bool {
			kept := 0
			for i := range 140 {
				kept += len(c.get(fmt.Sprint("img:", i))) / len(largeValue)
			}
			return kept >= 45 && kept <= 52 && filesSize(dir) <= kvadapter.LeastSize
		})
	})
}

// Nothing is deleted during the replay of the log, which must end even if the records exceed the size.
func TestBulkPebbleReplaysBeyondItsSize(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		cfg, dir := clusterConfig(t, consistency.Linearizable), t.TempDir()
		cfg.Backend = "pebble://" + dir
		n := start(t, cfg)
		c := dial(t, n)
		for i := range 290 {
			c.set(fmt.Sprint("k", i), largeValue)
		}
		c.Close()
		if err := n.Abandon(); err != nil {
			t.Fatal(err)
		}
		cfg.Backend = sized(dir)
		c = dial(t, start(t, cfg))
		attunetest.Eventually(t, "the tables shrink", func() bool { return filesSize(dir+"/bytes") < 50<<20 })
		c.set("new", largeValue)
	})
}

func TestBulkPebbleWithASizeAndNoEviction(t *testing.T) {
	t.Parallel()
	cfg := clusterConfig(t, consistency.Linearizable)
	cfg.Backend, cfg.Eviction = sized(t.TempDir()), policy.None
	c := dial(t, start(t, cfg))
	for i := range 200 {
		c.set(fmt.Sprint("k", i), largeValue)
	}
	const set = "set more 0 0 500000\r\n%s\r\n"
	c.ask(fmt.Sprintf(set, incompressible(500_000)), "SERVER_ERROR out of memory storing object\r\n")
	c.ask("delete k0\r\ndelete k1\r\n", "DELETED\r\nDELETED\r\n")
	c.ask(fmt.Sprintf(set, incompressible(500_000)), "STORED\r\n")
}

func TestKeyspacesDivideTheSizeOfTheirBackend(t *testing.T) {
	table := keyspace.Table{{Prefix: "a:", Memory: 20}, {Prefix: "b:", Memory: 20, Backend: "disk"}, {}}
	for i, want := range []float64{0.25, 1, 0.75} {
		if got := config.DiskShare(table, &table[i]); got != want {
			t.Errorf("keyspace %q has %v, want %v", table[i].Prefix, got, want)
		}
	}
	cfg := clusterConfig(t, consistency.Eventual)
	cfg.Backend, cfg.Shards = sized(t.TempDir()), 8
	if err := cfg.Validate(); err == nil || !strings.Contains(err.Error(), "at least 128 MiB") {
		t.Errorf("8 shards in 64 MiB: %v", err)
	}
}

// As in memcached, a set without room deletes the old value, and a cas does not.
func TestOnlyASetWithoutSpaceDeletes(t *testing.T) {
	t.Parallel()
	for _, level := range []consistency.Level{consistency.Eventual, consistency.Linearizable} {
		cfg := clusterConfig(t, level)
		cfg.MemoryLimit, cfg.MaxItemSize, cfg.Eviction = 8<<20, 4<<20, policy.None
		c, value := dial(t, start(t, cfg)), make([]byte, 3<<20)
		c.set("first", value)
		c.set("second", value)
		c.ask("ms k 1 E7\r\nv\r\n", "HD\r\n")
		const refused = "SERVER_ERROR out of memory storing object\r\n"
		c.ask(fmt.Sprintf("cas k 0 0 %d 7\r\n%s\r\nmg k\r\n", len(value), value), refused+"HD\r\n")
		c.ask(fmt.Sprintf("set k 0 0 %d\r\n%s\r\nmg k\r\n", len(value), value), refused+"EN\r\n")
	}
}
