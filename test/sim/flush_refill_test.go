package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
)

// A deployment flushes its pages and stores new ones at once, several times. The cache has room for the logins and one
// generation of pages, but not for two.
func TestSimFlushedItemsMakeRoomForNewOnes(t *testing.T) {
	embedded := shape{controllers: 3, tune: func(c *controller.Config) { c.MemoryLimit = 8 << 20 }}
	onDisk := shape{controllers: 3, durable: true, tune: func(c *controller.Config) {
		c.Backend = "pebble://" + c.DataDir + "/pebble?size=64MiB"
	}}
	for _, backend := range []struct {
		name     string
		shape    shape
		pageSize int
		between  time.Duration // two deployments
	}{
		{"embedded", embedded, 20_000, 0},
		{"memcached", trio(), len(fillerValue), 0},
		{"pebble", onDisk, 115_000, 1500 * time.Millisecond}, // only the purge finds its keys, and that pauses after a pass
	} {
		test := func(w *world) {
			page := strings.Repeat("p", backend.pageSize)
			logins := w.fill(w.n(1), "login:", 100, "v")
			for _, generation := range []string{"page:a", "page:b", "page:c"} {
				w.say(w.n(2), "flush_prefix page:\r\n", "OK\r\n")
				w.pour(w.n(2), keys(generation, sitePages*2/3), page, 5, 2*time.Millisecond)
				time.Sleep(backend.between)
			}
			time.Sleep(time.Second)
			w.must(w.have(logins, "v"))
			for _, m := range w.machines {
				if n := w.figure(m, "evictions"); n > 0 {
					w.t.Errorf("%v counts %d evictions", m, n)
				}
			}
		}
		t.Run(backend.name, func(t *testing.T) {
			if backend.name == "pebble" { // its least size takes long to fill
				twoLayouts(t, backend.shape, test)
			} else {
				everyLayout(t, backend.shape, test)
			}
		})
	}
}
