package gossip

import (
	"context"
	"time"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/replica"
)

// Salvage reads rest into a new replica, which it opens with into. That replica must keep its values in this process.
func Salvage(rest *disk.Salvage, into func(replica.Options) *replica.Replica) (*replica.Replica, error) {
	start := time.Now()
	r := into(replica.Options{Gen: rest.Manifest.ID.Gen, Seed: rest.Manifest.ID.Seed, Tombstones: true, Start: start})
	return r, state.New(state.Options{Replica: r, Clock: hlc.System(0, start)}).Salvage(context.Background(), rest)
}
