package cluster

import (
	"slices"
	"time"
)

// Inject starts a fault that lasts up to [MaxFault]. It returns f with ID and Until. Start
// and end are logged.
func (c *Cluster) Inject(f Fault, lasts time.Duration) (Fault, error) {
	f, err := c.faults.start(f, lasts)
	if err == nil && f.partitions() && !f.Silent {
		// The peers wait for responses to the requests on these connections.
		c.conns.closeIf(func(p connPeer) bool {
			carriesResponses := p.class == Calls || p.class == Bulk
			return p.from != 0 && carriesResponses && f.affects(c.members.NameOf(p.from))
		})
	}
	return f, err
}

// Faults lists the active faults; a nil Cluster has none. The caller must not modify the result.
func (c *Cluster) Faults() []Fault {
	if c == nil {
		return nil
	}
	return c.faults.injected()
}

// ClearFaults ends all faults.
func (c *Cluster) ClearFaults() { c.faults.clear() }

// Paused reports whether a fault keeps this controller from responding to clients.
func (c *Cluster) Paused() bool {
	return c.faults.active.Load() != nil && slices.ContainsFunc(c.Faults(), func(f Fault) bool { return f.Kind == FaultPause })
}

// ClockOffset returns by how much faults shift the wall clock. Without faults it costs one
// pointer load.
func (c *Cluster) ClockOffset() (sum time.Duration) {
	for _, f := range c.Faults() {
		sum += f.Offset
	}
	return sum
}

// WallClock returns the time for everything that depends on the wall clock. Durations are
// measured with Go's monotonic clock, which faults do not change.
func (c *Cluster) WallClock() time.Time { return time.Now().Add(c.ClockOffset()) }

// WallClock returns [Cluster.WallClock].
func (bus *Bus) WallClock() time.Time { return bus.cluster.WallClock() }
