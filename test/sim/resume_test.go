package sim

import (
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
)

func TestSimWritesThatWaitThroughAPauseAreRejected(t *testing.T) {
	s := shape{controllers: 3, tune: func(c *controller.Config) { c.EnableFaults = true }}
	everyLayout(t, s, func(w *world) {
		c := w.pipeline(w.n(3))
		defer c.Close()
		_, err := w.command(w.n(3), "/fault", "kind", "pause", "for", "12s")
		w.must(err)
		_, err = c.Write([]byte("set k0 0 0 3\r\nold\r\ndelete k1\r\n"))
		w.must(err)
		time.Sleep(8 * time.Second)
		newer := w.fill(w.n(1), "k", 2, "new")
		time.Sleep(10 * time.Second)
		w.awaitHealthy()
		w.must(w.have(newer, "new"))
		if out := w.do(w.n(3), history.Op{Kind: history.Set, Key: "later", Value: "v"}); out.Status != history.Stored {
			w.t.Errorf("a later write is %v", out)
		}
	})
}
