package cluster

import (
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
