package gossip

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/replica"
)

// A member with an incomplete directory copies all data from its peers. Without peers it
// bootstraps a new cluster from the readable part of the directory.

// salvageable returns that part, or nil. The new cluster keeps the old generation and seed, so
// that the backend's records still match the index.
func (e *Engine) salvageable() *disk.Salvage {
	if e.journal == nil {
		return nil
	}
	rest, err := e.journal.Salvage()
	if err == nil && rest == nil {
		return nil
	}
	if err != nil || len(e.cluster.Members()) > 1 {
		e.log.Warn("the new cluster starts empty; see attune snapshot salvage for the files that were set aside", zap.Error(err))
		return nil
	}
	e.ident.Gen, e.ident.Seed = rest.Manifest.ID.Gen, rest.Manifest.ID.Seed
	return rest
}

// Salvage reads rest into a new replica, which it opens with into. That replica must keep its values in this process.
func Salvage(rest *disk.Salvage, into func(replica.Options) *replica.Replica) (*replica.Replica, error) {
	start := time.Now()
	r := into(replica.Options{Gen: rest.Manifest.ID.Gen, Seed: rest.Manifest.ID.Seed, Tombstones: true, Start: start})
	return r, state.New(state.Options{Replica: r, Clock: hlc.System(0, start)}).Salvage(context.Background(), rest)
}
