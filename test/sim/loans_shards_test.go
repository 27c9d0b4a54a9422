package sim

import (
	"fmt"
	"testing"
	"time"
)

// The subleases lapse between two views of a page, and most shards have only one or two of its keys.
func TestSimPageHitsTheCacheWithManyShards(t *testing.T) {
	const keys, views = 24, 20
	for _, shards := range []int{0, 16} {
		t.Run(fmt.Sprint("shards=", shards), func(t *testing.T) {
			simulate(t, lending(t, 100*time.Millisecond, shape{controllers: 3, shards: shards}), func(w *world) {
				time.Sleep(5 * time.Second) // until the preferred replicas lead
				p := w.startCachingProxy(nil)
				c := p.connect()
				view := func() {
					for range views {
						for key := range keys {
							w.must(c.ask(fmt.Sprintf("get key%d\r\n", key), "END\r\n"))
							time.Sleep(time.Millisecond)
						}
						time.Sleep(500 * time.Millisecond)
					}
				}
				view()
				before := p.hits()
				view()
				if hits := p.hits() - before; hits < keys*views*3/4 {
					w.t.Errorf("%d of %d gets are hits", hits, keys*views)
				}
			})
		})
	}
}
