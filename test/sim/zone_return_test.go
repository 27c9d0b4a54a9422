package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
)

// A connection at n4 uses another zone while n3, the holder in its own zone, restarts.
func TestSimConnectionReturnsToItsZone(t *testing.T) {
	const size = 100_000
	zones := map[string]string{"n1": "a", "n2": "b", "n3": "c", "n4": "c"}
	s := shape{controllers: 4, replicas: 3, keyspaces: `"" shards=1`, durable: true, tune: func(c *controller.Config) { c.Zone = zones[c.Name] }}
	everyLevel(t, gossipLevels, s, func(w *world) {
		near, at := w.n(3), w.n(4)
		w.awaitReadyPeers(at)
		c := w.pipeline(at)
		defer c.Close()
		large := strings.Repeat("v", size)
		w.must(c.ask(fmt.Sprintf("set large 0 0 %d\r\n%s\r\nset count 0 0 1\r\n0\r\n", size, large), "STORED\r\nSTORED\r\n"))
		readsNearby := func() bool {
			const reads = 5
			before := w.sentBytes(near)
			for range reads {
				w.must(c.ask("mg large v\r\n", fmt.Sprintf("VA %d\r\n%s\r\n", size, large)))
			}
			return w.sentBytes(near)-before >= reads*size
		}
		// work requires that each write is read back, and returns how many rounds were delayed.
		number := 100
		work := func(period time.Duration) (delayed int) {
			for end := time.Now().Add(period); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
				number++
				began := time.Now()
				w.must(c.ask(fmt.Sprintf("set count 0 0 3\r\n%d\r\n", number), "STORED\r\n"))
				w.must(c.ask("mg count v\r\n", fmt.Sprintf("VA 3\r\n%d\r\n", number)))
				if took := time.Since(began); took > 250*time.Millisecond {
					w.t.Errorf("a set and a get take %v", took)
				} else if took > 100*time.Millisecond {
					delayed++
				}
			}
			return delayed
		}
		if !readsNearby() {
			w.t.Fatal("the connection does not begin in its zone")
		}
		w.must(w.stop(near))
		work(time.Second)
		w.start(near)
		w.awaitHealthy()
		w.awaitReadyPeers(at)

		// The near holder is ready, but cannot catch up in time.
		w.breakLink(near, w.n(1))
		w.breakLink(near, w.n(2))
		if delayed := work(15 * time.Second); delayed > 2 {
			w.t.Errorf("%d commands have waited for the near holder", delayed)
		}
		w.heal()
		w.awaitHealthy()
		work(11 * time.Second)
		if !readsNearby() {
			w.t.Error("the connection has not returned")
		}
	})
}
