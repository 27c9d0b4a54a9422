package cluster

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// readingsKept is the number of a peer's last pings from which its clock is judged. A ping that is delayed makes the clock look
// behind, so the one that shows it furthest ahead counts.
const readingsKept = 5

// clocks knows how far the wall clocks of the peers are ahead of this controller's. Each [Cluster.Ping] carries the time of its
// sender, as a varint of unix milliseconds.
type clocks struct {
	mu   sync.Mutex
	byID map[uint64][]time.Duration // the oldest first
}

func (c *clocks) note(id uint64, ahead time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byID == nil {
		c.byID = make(map[uint64][]time.Duration)
	}
	readings := append(c.byID[id], ahead)
	c.byID[id] = readings[max(len(readings)-readingsKept, 0):]
}

// ClockAhead returns how far this controller's wall clock is ahead of the median of the clocks of all live controllers. Of two
// clocks, each is off by half their difference. It is 0 until some peer's clock is known.
func (c *Cluster) ClockAhead() time.Duration {
	live := make(map[uint64]bool)
	for _, m := range c.Members() {
		live[m.ID] = m.Alive
	}
	c.clocks.mu.Lock()
	defer c.clocks.mu.Unlock()
	maps.DeleteFunc(c.clocks.byID, func(id uint64, _ []time.Duration) bool { return !live[id] })
	offsets := []time.Duration{0}
	for _, readings := range c.clocks.byID {
		if len(readings) == readingsKept {
			offsets = append(offsets, slices.Max(readings))
		}
	}
	slices.Sort(offsets)
	n := len(offsets)
	return -(offsets[(n-1)/2]/2 + offsets[n/2]/2)
}
