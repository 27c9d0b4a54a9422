package faults

import (
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

// A controller is partitioned from its peers, but not from the browser. The page of a peer shows
// it as failed; its own page shows the peers as failed, and that it serves no clients.
func TestPageOfAPartition(t *testing.T) {
	beside(t)
	onlyLong(t)
	if !ownNetwork(t, "ATTUNE_TEST_BINARY="+attunetest.Binary(t)) {
		return
	}
	b := newBrowser(t)
	w := newWires(t, 3)
	c := attunetest.StartCluster(t, attunetest.ClusterOptions{
		Level: linearizable,
		Host:  w.Host,
	})
	b.open(c.Nodes[0].Admin)
	b.says("#status", "All 3 controllers are ready.")
	for i := range 2 {
		w.cut(i, 2)
		w.cut(2, i)
	}
	b.shows(state("n3", "failed"))
	b.shows(`document.querySelectorAll('#map .link.cut').length === 2`)
	b.says("#status", "✓ All data is served", "Each key has 2 of 3 copies")

	// Its own page tells the other half of it.
	b.open(c.Nodes[2].Admin)
	b.shows(state("n1", "failed"))
	b.shows(state("n3", "not ready"))
	b.says("#summary", "✕")
	for i := range 2 {
		w.heal(i, 2)
		w.heal(2, i)
	}
	b.says("#status", "All 3 controllers are ready.")
	b.clean()
}
