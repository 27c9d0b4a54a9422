package controller

import (
	"fmt"
	"strings"
	"testing"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/test/simnet"
)

// memcachedItemStats are the fields that memcached 1.6 has for each slab class in `stats items`.
const memcachedItemStats = `number number_hot number_warm number_cold age_hot age_warm age mem_requested evicted evicted_nonzero
	evicted_time outofmemory tailrepairs reclaimed expired_unfetched evicted_unfetched evicted_active crawler_reclaimed
	crawler_items_checked lrutail_reflocked moves_to_cold moves_to_warm moves_within_lru direct_reclaims hits_to_hot
	hits_to_warm hits_to_cold hits_to_temp`

func TestItemStatsSuitMemcachedTools(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		cfg := clusterConfig(t, consistency.Eventual)
		cfg.MemoryLimit = 8 << 20
		c := dial(t, start(t, cfg))
		c.set("k", []byte("v"))
		c.get("k")
		items := c.stats("items")
		for name := range strings.FieldsSeq(memcachedItemStats) {
			if items["items:1:"+name] == "" {
				t.Errorf("stats items lacks %s", name)
			}
		}
		if items["items:1:number_cold"] != "1" || items["items:1:hits_to_cold"] != "1" {
			t.Errorf("after one set and one get: %v", items)
		}
		// Releases of memcached-tool use either of these conditions.
		expectFull := func(want bool) {
			t.Helper()
			slabs := c.stats("slabs")
			allUsed, noneFree := slabs["1:used_chunks"] == slabs["1:total_chunks"], slabs["1:free_chunks"] == "0"
			if allUsed != want || noneFree != want {
				t.Errorf("want full to be %v: %v", want, slabs)
			}
		}
		expectFull(false)
		for i := range 1000 {
			c.set(fmt.Sprint("k", i), make([]byte, 10_000))
		}
		expectFull(true)
		if n := c.stats("items")["items:1:evicted_nonzero"]; n != "0" {
			t.Errorf("%s items with a TTL are evicted before any was stored", n)
		}
		for i := range 2000 {
			c.ask(fmt.Sprintf("set ttl%d 0 3600 10000\r\n%10000s\r\n", i, ""), "STORED\r\n")
		}
		if c.stats("items")["items:1:evicted_nonzero"] == "0" {
			t.Error("no eviction of an item with a TTL is counted")
		}
	})
}
