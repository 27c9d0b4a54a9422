package controller

import (
	"fmt"
	"strings"
	"testing"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simcache"
	"github.com/attunekv/attune/test/simnet"
)

// A controller that restarts gets its index without values. Its memcached has as many items as before, but old
// versions of those that were overwritten meanwhile. They must be replaced before a client reads them: else each
// restart would cost a copy.
func TestRestartReplacesOutdatedRecords(t *testing.T) {
	const items = 10 // too few for the other reasons of a backfill
	for _, level := range []consistency.Level{consistency.Linearizable, consistency.Eventual} {
		simnet.Run(t, level.String(), func(t *testing.T) {
			var last Config
			var server *simcache.Server
			nodes := startThree(t, level, func(_ int, cfg *Config) {
				server = simcache.StartFor(t)
				cfg.Backend, cfg.MemoryLimit = "memcached://"+server.String(), 16<<20
				last = *cfg
			})
			direct := dialAddr(t, server.String())
			awaitRecords := func(value string) {
				t.Helper()
				for i := range items {
					attunetest.Eventually(t, fmt.Sprintf("the memcached of n3 has the %s value of k%d", value, i), func() bool {
						return strings.Contains(string(direct.get(fmt.Sprint("k", i))), value)
					})
				}
			}
			c := dial(t, nodes[0])
			set := func(key, value string) {
				t.Helper()
				c.ask(fmt.Sprintf("set %s 0 0 %d\r\n%s\r\n", key, len(value), value), "STORED\r\n")
			}
			for i := range items {
				set(fmt.Sprint("k", i), "former")
			}
			awaitRecords("former")

			closeAll(nodes[2])
			for i := range items {
				set(fmt.Sprint("k", i), "newest")
			}
			for range 60 { // so that the logs of the peers no longer have these writes
				set("filler", strings.Repeat("f", 500_000))
			}
			start(t, last)
			awaitRecords("newest")
		})
	}
}
