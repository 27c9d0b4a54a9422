package sim

import (
	"bytes"
	"fmt"
	"testing"
	"time"
)

// n1 overwrites records on the server that it shares with n2, and dies before a peer has these changes. The server must get
// the older values back from n3.
func TestSimRepairsReplaceRecordsOfLostWrites(t *testing.T) {
	test := func(w *world) {
		items := w.fill(w.n(1), "k", 20, "kept")
		time.Sleep(5 * time.Second)
		w.partition(w.n(1))
		w.fill(w.n(1), "k", len(items), "lost")
		time.Sleep(5 * time.Second)
		w.kill(w.n(1))
		time.Sleep(10 * time.Second) // the cut holds frames until it has broken the connections
		w.heal()
		w.start(w.n(1))
		w.awaitHealthy()
		server := w.n(1).servers[0]
		w.await("the records are replaced", func() error {
			for _, name := range server.Keys() {
				if bytes.HasSuffix(server.Value(name), []byte("lost")) {
					return fmt.Errorf("%s has the lost value", name)
				}
			}
			return nil
		})
		w.awaitFilled()
		w.must(w.have(items, "kept"))
	}
	s := coldTrio
	s.sharers = 2
	t.Run("one shard", func(t *testing.T) { everyLevel(t, gossipLevels, s, test) })
	sharded := s
	sharded.shards = 2
	t.Run("shards", func(t *testing.T) { everyLevel(t, gossipLevels, sharded, test) })
}
