package consistency

import (
	"context"

	"github.com/attunekv/attune/consistency/gossip"
)

// SimOptions, SimReport and the types they are made of belong to [Simulate].
type (
	SimOptions   = gossip.SimOptions
	SimReport    = gossip.SimReport
	SimQuantiles = gossip.SimQuantiles
	SimTraffic   = gossip.SimTraffic
	SimPoint     = gossip.SimPoint
)

// Simulate runs a causal or eventual cluster in this process, with simulated network and
// time: see [gossip.Simulate].
func Simulate(ctx context.Context, o SimOptions) (SimReport, error) { return gossip.Simulate(ctx, o) }
