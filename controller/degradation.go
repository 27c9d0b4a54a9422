package controller

import (
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/internal/resource/sleep"
)

// degradationEvery is how often the degradation follows the disks.
const degradationEvery = 100 * time.Millisecond

// followDisks keeps a controller that cannot write from harming its peers, until the controller ends.
func (n *Node) followDisks(c *cluster.Cluster) {
	var slow slowness
	for sleep.For(n.env.Ctx, degradationEvery) {
		slow.update(n.storage.DiskSpace.Slow(), n.env.Log)
		c.SetDiskSlow(slow.why != nil || n.storage.DiskSpace.Stalling()) // once it is isolated, it cannot tell its peers why
		was := c.Degradation()
		is, why := n.degradation(c, slow)
		if is >= cluster.Unready {
			n.unwritable.Store(&why)
		} else {
			n.unwritable.Store(nil)
		}
		c.SetDegradation(is)
		switch {
		case is == was:
		case is == cluster.Isolated:
			n.env.Log.Error("the disk takes no writes: disconnecting from all peers until it does", zap.Error(why))
		case was == cluster.Isolated:
			n.env.Log.Info("the disk takes writes again: reconnecting to the peers")
		}
	}
}

// degradation returns the degradation that the disks cause, and the reason unless that is Writable.
func (n *Node) degradation(c *cluster.Cluster, slow slowness) (cluster.Degradation, error) {
	if err := n.storage.DiskSpace.Stalled(); err != nil {
		return cluster.Isolated, err
	}
	full := n.storage.DiskSpace.Err()
	if full == nil {
		return slow.degradation(c)
	}
	live, writable, _ := countWriters(c)
	peersMayWrite := writable > 0 || c.Degradation() == cluster.Isolated // an isolated controller cannot know
	switch {
	case peersMayWrite && n.dropsUpdates():
		return cluster.Isolated, full
	case 2*writable >= live:
		return cluster.Unready, full
	}
	// Replicas fill their disks at about the same time. Clients must still reach them, to read and to make room.
	return cluster.ReadOnly, full
}

// yieldAfter is the time that peers get to announce that their disks have become slow, too.
const yieldAfter = 2 * time.Second

// slowness says since when the disk is slow.
type slowness struct {
	why   error // nil if it is not
	since time.Time
}

func (s *slowness) update(why error, log *zap.Logger) {
	switch {
	case why != nil && s.why == nil:
		s.since = time.Now()
		log.Warn("the disk is slow: peers with faster disks take over as leaders and owners", zap.Error(why))
	case why == nil && s.why != nil:
		log.Info("the disk is fast again")
	}
	s.why = why
}

// degradation is Node.degradation for a disk that has space.
func (s *slowness) degradation(c *cluster.Cluster) (cluster.Degradation, error) {
	if s.why == nil || time.Since(s.since) < yieldAfter {
		return cluster.Writable, nil
	}
	switch live, _, fast := countWriters(c); {
	case fast == 0:
		return cluster.Writable, nil
	case 2*fast >= live:
		return cluster.Unready, s.why
	}
	return cluster.ReadOnly, s.why
}

// countWriters returns the number of live controllers, that of the peers which take writes, and how many of these
// have fast disks.
func countWriters(c *cluster.Cluster) (live, writable, fast int) {
	for _, m := range c.Members() {
		if m.Alive {
			live++
		}
		if m.Ready && !m.DiskFull && !m.Self {
			writable++
			if !m.DiskSlow {
				fast++
			}
		}
	}
	return live, writable, fast
}

// dropsUpdates reports whether a backend keeps a replica that gossips from following its peers. These can collect no
// tombstones while such a replica is alive.
func (n *Node) dropsUpdates() bool {
	if !n.env.Opened.Load() {
		return false
	}
	for sh := range n.shards.Serving() {
		if sh.Gossips() && sh.Replica.Queue().Stuck() != nil {
			return true
		}
	}
	return false
}
