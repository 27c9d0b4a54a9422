package sim

import (
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
)

// PHP applications pass the unique as a float.
func TestSimCASWithAUniqueThatWasAFloat(t *testing.T) {
	everyLayout(t, shape{controllers: 3}, func(w *world) {
		for i, key := range keys("k", 24) {
			m := w.machines[i%3]
			w.do(m, history.Op{Kind: history.Set, Key: key, Value: "v"})
			for range 2 {
				time.Sleep(100 * time.Millisecond)
				unique := w.do(m, history.Op{Kind: history.Get, Key: key}).Version
				cas := history.Op{Kind: history.CAS, Key: key, Value: "w", Compare: uint64(float64(unique))}
				first, again := w.do(m, cas), w.do(m, cas)
				if first.Status != history.Stored || again.Status != history.Exists {
					w.t.Fatalf("with %d for %d: %v, and then %v", cas.Compare, unique, first, again)
				}
			}
		}
	})
}
