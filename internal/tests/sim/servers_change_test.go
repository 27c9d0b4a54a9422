package sim

import "testing"

func TestSimServersChange(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, serversEach: 1}, func(w *world) {
		items := w.fill(w.n(1), "item", 100, fillerValue)
		added := w.newServer(w.server)
		w.setServers(w.n(1), added)
		w.awaitFilled()
		if n := added.Stats().Items; n < len(items) {
			w.t.Errorf("the new server has %d of %d items", n, len(items))
		}
		w.must(w.have(items, fillerValue))
	})
}
