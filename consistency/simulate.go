package consistency

import (
	"context"

	"github.com/attunekv/attune/consistency/gossip/sim"
)

// SimOptions, SimReport and the types they are made of belong to [Simulate].
type (
	SimOptions   = sim.Options
	SimReport    = sim.Report
	SimQuantiles = sim.Quantiles
	SimTraffic   = sim.Traffic
	SimPoint     = sim.Point
)

// Simulate runs a causal or eventual cluster in this process, with simulated network and
// time: see [sim.Simulate].
func Simulate(ctx context.Context, o SimOptions) (SimReport, error) { return sim.Simulate(ctx, o) }
