package sharding

import (
	"testing"

	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/report/status"
)

func TestOffersOfOtherHolders(t *testing.T) {
	offering := func(bytes int64) *peerRoom { return &peerRoom{offers: status.Offers{7: bytes}} }
	for name, c := range map[string]struct {
		second *peerRoom
		want   int64
	}{
		"the least counts": {offering(50), 50},
		"never responded":  {&peerRoom{silent: status.WithOffers}, 900},
		"without a limit":  {offering(0), 900},
		"silent":           {&peerRoom{offers: status.Offers{7: 500}, silent: status.WithOffers}, 500},
		"silent, and full": {&peerRoom{offers: status.Offers{7: 50}, silent: status.WithOffers}, 100},
	} {
		p := peerRooms{of: map[uint64]*peerRoom{1: offering(900), 2: c.second, 3: offering(1)}}
		h := &localReplica{number: 7, sh: new(shard.Shard), share: 100, condition: filled}
		if have := p.lowestOffer(h, []placement.Assignment{{ID: 1}, {ID: 2}}); have != c.want {
			t.Errorf("%s: %+v, want %+v", name, have, c.want)
		}
	}
}
