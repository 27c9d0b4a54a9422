package controller

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
	"testing"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/admin/web"
	"github.com/attunekv/attune/internal/tests/attunetest"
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

// Three times as much is written as real servers hold. All commands agree on which keys exist, and these survive a
// restart of one server after the other. The simulation has the other levels, and shards.
func TestFullServers(t *testing.T) {
	redis := func(policy string) func(*testing.T) (string, func()) {
		return func(t *testing.T) (string, func()) {
			server := attunetest.StartValkey(t, "--maxmemory", "16mb", "--maxmemory-policy", policy)
			return "valkey://" + server.Addr, func() {
				for _, step := range []func() error{server.Kill, server.Start} {
					if err := step(); err != nil {
						t.Fatal(err)
					}
				}
			}
		}
	}
	for name, startServer := range map[string]func(*testing.T) (url string, restart func()){
		"allkeys-lru": redis("allkeys-lru"),
		"noeviction":  redis("noeviction"),
		"memcached": func(t *testing.T) (string, func()) {
			server := attunetest.StartMemcached(t, "-m", "16")
			return "memcached://" + server.Addr, func() { server.Kill(); server.Start() }
		},
	} {
		t.Run(name, func(t *testing.T) {
			var restart [3]func()
			nodes := startThree(t, consistency.Linearizable, func(i int, cfg *Config) {
				cfg.Backend, restart[i] = startServer(t)
				cfg.Backend, cfg.HotCache = cfg.Backend+patient, 0
			})
			const keys = 2400
			c, value := dial(t, nodes[0]), bytes.Repeat([]byte("v"), 20_000)
			for i := range keys {
				c.set(fmt.Sprint("k", i), value)
			}
			awaitFilled(t, nodes...)
			for i, n := range nodes {
				restart[i]()
				awaitFilled(t, n)
			}
			stats, hits := c.stats(""), 0
			for i := range keys {
				key := fmt.Sprint("k", i)
				c.send("mg " + key + "\r\n")
				exists := c.line() == "HD"
				if got := c.get(key); exists != bytes.Equal(got, value) {
					t.Fatalf("%s exists: %t, and has %d bytes", key, exists, len(got))
				}
				if exists {
					hits++
				}
			}
			if hits*len(value) < 8<<20 || stats["curr_items"] != strconv.Itoa(hits) || stats["evictions"] != strconv.Itoa(keys-hits) {
				t.Errorf("%d hits, curr_items %s, evictions %s", hits, stats["curr_items"], stats["evictions"])
			}
		})
	}
}

func TestFirstValueMayBeLarge(t *testing.T) {
	t.Parallel()
	nodes := startThree(t, consistency.Eventual, func(_ int, cfg *Config) {
		cfg.Backend = "memcached://" + attunetest.StartMemcached(t, "-I", "4m").Addr + patient
		cfg.MaxItemSize = 4 << 20
	})
	dial(t, nodes[0]).set("k", make([]byte, 2_000_000))
}
