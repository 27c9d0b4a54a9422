package controller

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/internal/tests/attunetest"
)

// A controller that restarts gets its index without values. Its memcached has as many items as before, but old
// versions of those that were overwritten meanwhile. They must be replaced before a client reads them: else each
// restart would cost a copy.
func TestRestartReplacesOutdatedRecords(t *testing.T) {
	t.Parallel()
	const items = 10 // too few for the other reasons of a backfill
	for _, level := range []consistency.Level{consistency.Linearizable, consistency.Eventual} {
		t.Run(level.String(), func(t *testing.T) {
			t.Parallel()
			var last Config
			var server *attunetest.Memcached
			nodes := startThree(t, level, func(_ int, cfg *Config) {
				server = attunetest.StartMemcached(t)
				cfg.Backend, cfg.MemoryLimit = "memcached://"+server.Addr+patient, 16<<20
				last = *cfg
			})
			direct := memcache.New(server.Addr)
			direct.Timeout = patience
			defer direct.Close()
			awaitRecords := func(value string) {
				t.Helper()
				for i := range items {
					attunetest.Eventually(t, fmt.Sprintf("the memcached of n3 has the %s value of k%d", value, i), func() bool {
						record, err := direct.Get(fmt.Sprint("k", i))
						return err == nil && strings.Contains(string(record.Value), value)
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
