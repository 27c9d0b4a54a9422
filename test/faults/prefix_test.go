package faults

import (
	"fmt"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/test/attunetest"
)

// plainClient is an unmodified client of one controller.
func plainClient(t *testing.T, n *attunetest.Controller) *memcache.Client {
	c := memcache.New(n.Listen)
	c.Timeout = attunetest.Patience
	t.Cleanup(func() { c.Close() })
	return c
}

// storeKeys returns when the keys are stored.
func storeKeys(t *testing.T, c *memcache.Client, keys ...string) {
	for _, key := range keys {
		if err := c.Set(&memcache.Item{Key: key, Value: []byte("v")}); err != nil {
			t.Fatalf("set %s: %v", key, err)
		}
	}
}

// awaitKeys returns when every controller has those of a:1, a:2 and b that are in want, and no other.
func awaitKeys(t *testing.T, c *attunetest.Cluster, want ...string) {
	for _, n := range c.Nodes {
		mc := plainClient(t, n)
		attunetest.Eventually(t, fmt.Sprint(n.Name, " has only ", want), func() bool {
			items, err := mc.GetMulti([]string{"a:1", "a:2", "b"})
			for _, key := range want {
				if items[key] == nil {
					return false
				}
			}
			return err == nil && len(items) == len(want)
		})
	}
}

// The simulation has the same over the embedded backend.
func TestAFlushedPrefixSurvivesAPartitionAndKills(t *testing.T) {
	beside(t)
	for _, o := range []attunetest.ClusterOptions{
		{Level: "linearizable", Durable: true, Memcached: true},
		{Level: "causal", Pebble: true},
	} {
		t.Run(o.Level, func(t *testing.T) {
			c := start(t, o).Cluster
			mc, away := plainClient(t, c.Nodes[0]), c.Nodes[2].Name
			storeKeys(t, mc, "a:1", "a:2", "b")
			awaitKeys(t, c, "a:1", "a:2", "b")
			c.Net.Partition([]string{away}, c.Names(away))
			if o.Level == linearizable {
				c.WaitLeader(c.Nodes[:2]...)
			}
			flusher := client.New(c.Nodes[0].Listen)
			flusher.Timeout = attunetest.Patience
			defer flusher.Close()
			if err := flusher.FlushPrefix("a:"); err != nil {
				t.Fatal(err)
			}
			storeKeys(t, mc, "a:2")
			for _, n := range c.Nodes {
				n.Kill()
			}
			c.Net.HealAll()
			for _, n := range c.Nodes {
				n.Start()
			}
			c.WaitReady(c.Nodes...)
			awaitKeys(t, c, "a:2", "b")
			for _, n := range c.Nodes {
				attunetest.Eventually(t, "the flushed item is removed", func() bool {
					stats, _ := n.Stats("")
					return stats["curr_items"] == "2"
				})
			}
		})
	}
}
