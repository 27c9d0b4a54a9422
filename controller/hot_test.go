package controller

import (
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/test/simcache"
	"github.com/attunekv/attune/test/simnet"
)

// At every level: what is read often asks no server, and what changed is not
// served from there.
func TestHotReadsAskNoServer(t *testing.T) {
	for _, level := range allLevels {
		simnet.Run(t, level.String(), func(t *testing.T) {
			cfg := clusterConfig(t, level)
			cfg.Backend = "memcached://" + simcache.StartFor(t).String()
			c := dial(t, start(t, cfg))
			stats := func() map[string]string {
				c.send("stats attune\r\n")
				got := make(map[string]string)
				for line := c.line(); line != "END"; line = c.line() {
					if f := strings.Fields(line); len(f) == 3 {
						got[f[1]] = f[2]
					}
				}
				return got
			}
			// Until the server has it, a value needs no cache.
			for _, value := range []string{"first", "other"} {
				c.set("k", []byte(value))
				for end, was := time.Now().Add(patience), stats()["hot_hits"]; stats()["hot_hits"] == was && time.Now().Before(end); {
					c.ask("get k\r\n", "VALUE k 0 5\r\n"+value+"\r\nEND\r\n")
				}
			}
			before := stats()
			c.ask("get k k\r\nget k\r\n", "VALUE k 0 5\r\nother\r\nVALUE k 0 5\r\nother\r\nEND\r\nVALUE k 0 5\r\nother\r\nEND\r\n")
			after := stats()
			if gets := "backend_server_0_gets"; after[gets] != before[gets] || before[gets] == "" {
				t.Errorf("the server was asked: gets %s, then %s", before[gets], after[gets])
			}
			if before["hot_hits"] == "0" || before["hot_hits"] == after["hot_hits"] || after["hot_bytes"] == "0" || after["hot_evictions"] != "0" {
				t.Errorf("before %v\nafter %v", before, after)
			}
			c.ask("delete k\r\nget k\r\n", "DELETED\r\nEND\r\n")
			c.ask("set k 0 0 4\r\nlast\r\nflush_all\r\nget k\r\n", "STORED\r\nOK\r\nEND\r\n")
		})
	}
}
