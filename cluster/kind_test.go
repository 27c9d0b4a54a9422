package cluster

import (
	"errors"
	"testing"
)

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

// A peer that waits with shards has them from its settings, or runs release 0.10.0. It rejects a controller that announces
// none, and each list of members that includes one.
func TestShardsOfPeersSuitAPeerThatWaitsWithShards(t *testing.T) {
	o := options("a")
	o.Sharded, o.Expect = true, 2
	a := start(t, o)
	o = options("b", a.GossipAddr())
	o.Sharded, o.ShardsAreOfPeers, o.Expect = true, true, 2
	b := start(t, o)
	meet(t, a, b)
	if err := b.checkShardsOfPeers(b.bootstrapState()); err != nil {
		t.Errorf("b gives up the shards that a has: %v", err)
	}
}

func TestShardsOfPeersSuitAPeerThatWaitsWithout(t *testing.T) {
	o := options("a")
	o.Expect = 2
	a := start(t, o)
	o = options("b", a.GossipAddr())
	o.Sharded, o.ShardsAreOfPeers, o.Expect = true, true, 2
	b := start(t, o)
	meet(t, a, b)
	if why := a.checkHello(&hello{name: "b", from: b.ID(), to: a.ID(), class: Calls, kind: b.kind()}); why != "" {
		t.Errorf("a rejects the calls of b: %s", why)
	}
	if err := b.checkShardsOfPeers(b.bootstrapState()); !errors.Is(err, ErrEnded) {
		t.Errorf("b keeps shards that no peer has: %v", err)
	}
}
