package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/tools/history"
)

// The items with a TTL have expired only by the wrong clock, so the controller keeps their values.
func TestSimClockAheadAndCutOff(t *testing.T) {
	for _, controllers := range []int{2, 3} {
		t.Run(fmt.Sprint(controllers), func(t *testing.T) {
			simulate(t, shape{level: eventual, controllers: controllers}, func(w *world) {
				ahead := w.n(2)
				w.do(w.n(1), history.Op{Kind: history.Set, Key: "k", Value: "v", TTL: 1800})
				w.awaitValues([]string{"k"}, "v")
				time.Sleep(5 * time.Second)
				_, err := w.command(ahead, "/fault", "kind", "clock", "offset", "1h", "for", "70s")
				w.must(err)
				time.Sleep(20 * time.Second)
				w.partition(ahead)
				time.Sleep(55 * time.Second)
				if out := w.do(ahead, history.Op{Kind: history.Get, Key: "k"}); out.Value != "v" {
					w.t.Errorf("with its clock right again: %v", out)
				}
			})
		})
	}
}
