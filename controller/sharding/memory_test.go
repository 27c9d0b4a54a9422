package sharding

import (
	"testing"

	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/shard"
)

func TestOffersOfOtherHolders(t *testing.T) {
	offering := func(bytes int64) *peerOffer { return &peerOffer{offers: offers{7: bytes}} }
	for name, c := range map[string]struct {
		second *peerOffer
		want   int64
	}{
		"the least counts": {offering(50), 50},
		"never responded":  {&peerOffer{silent: true}, 900},
		"without a limit":  {offering(0), 900},
		"silent":           {&peerOffer{offers: offers{7: 500}, silent: true}, 500},
		"silent, and full": {&peerOffer{offers: offers{7: 50}, silent: true}, 100},
	} {
		p := peerOffers{of: map[uint64]*peerOffer{1: offering(900), 2: c.second, 3: offering(1)}}
		h := &localReplica{number: 7, sh: new(shard.Shard), share: 100, life: life{condition: filled}}
		if have := p.lowest(h, []placement.Assignment{{ID: 1}, {ID: 2}}); have != c.want {
			t.Errorf("%s: %+v, want %+v", name, have, c.want)
		}
	}
}
