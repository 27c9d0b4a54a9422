package cluster

import "testing"

// A controller that is still loading its data adopts the shards of any cluster, and can tell later
// whether that was its own. A member adopts those of its own only.
func TestShardsAreAdopted(t *testing.T) {
	const own, other = 1, 2
	for _, c := range []struct {
		member, peer uint64
		sharded      bool
		ownShards    bool
	}{{own, own, true, true}, {0, own, true, true}, {0, other, true, false}, {own, other, false, false}, {own, 0, false, false}} {
		cl := newIdentity(Options{Kind: "ordered"})
		cl.hash.Store(c.member)
		err := cl.checkPeerKind("peer", shardedKind, false, c.peer)
		cl.hash.Store(own)
		if cl.Sharded() != c.sharded || (err == nil) != c.sharded || cl.OwnShards() != c.ownShards {
			t.Errorf("%+v: sharded: %v, its own: %v, %v", c, cl.Sharded(), cl.OwnShards(), err)
		}
	}
}
