package cluster

import "testing"

// A controller that is still loading its data adopts the shards of any cluster, and can tell later
// whether that was its own. A member adopts those of its own only.
func TestShardsAreAdopted(t *testing.T) {
	const own, other = 1, 2
	for _, c := range []struct {
		member, peer uint64
		shards       int
		ownShards    bool
	}{{own, own, 4, true}, {0, own, 4, true}, {0, other, 4, false}, {own, other, 1, false}, {own, 0, 1, false}} {
		cl := &Cluster{o: Options{Kind: "ordered"}, sharded: make(chan struct{})}
		cl.shards.Store(1)
		cl.hash.Store(c.member)
		err := cl.meetKind("peer", "4-shard ordered", c.peer, true)
		cl.hash.Store(own)
		if cl.Shards() != c.shards || (err == nil) != (c.shards > 1) || cl.OwnShards() != c.ownShards {
			t.Errorf("%+v: %d shards, its own: %v, %v", c, cl.Shards(), cl.OwnShards(), err)
		}
	}
}
