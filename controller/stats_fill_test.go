package controller

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/test/attunetest"
)

func TestStatsShowTheLimitThatEvicts(t *testing.T) {
	attunetest.Slow(t)
	for name, c := range map[string]struct {
		shards, valueSize int
		server            string // its size in MiB
		least, most       int    // of limit_maxbytes
	}{
		"servers":             {1, 10_000, "16", 4 << 20, 16 << 20},
		"servers with shards": {2, 10_000, "16", 4 << 20, 16 << 20},
		"memory":              {1, 10, "64", 8 << 20, 8 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := clusterConfig(t, consistency.Eventual)
			cfg.Backend = "memcached://" + attunetest.StartMemcached(t, "-m", c.server).Addr + patient
			cfg.Shards, cfg.MemoryLimit = c.shards, 8<<20
			client := dial(t, start(t, cfg))
			number := func(section, name string) int {
				n, err := strconv.Atoi(client.stats(section)[name])
				if err != nil {
					t.Fatalf("%s: %v", name, err)
				}
				return n
			}
			for round := 0; round < 500 && number("", "evictions") < 500; round++ {
				for i := range 100 {
					client.set(fmt.Sprintf("%0200d", 100*round+i), pattern(c.valueSize, 0))
				}
			}
			used, limit := number("", "bytes"), number("", "limit_maxbytes")
			if limit < c.least || limit > c.most || used < limit*3/4 {
				t.Errorf("a full cache has %d of %d bytes", used, limit)
			}
			requested := number("items", "items:1:mem_requested") / number("items", "items:1:number")
			for _, size := range []int{number("slabs", "1:chunk_size"), requested} {
				if size < c.valueSize || size > c.valueSize+1000 {
					t.Errorf("items with values of %d bytes are shown with %d", c.valueSize, size)
				}
			}
		})
	}
}
