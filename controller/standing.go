package controller

import (
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/controller/env"
)

// standingEvery is how often the standing follows the disks.
const standingEvery = 100 * time.Millisecond

// followDisks keeps a controller that cannot write from harming its peers, until the controller ends.
func (n *Node) followDisks(c *cluster.Cluster) {
	for env.Sleep(n.env.Ctx, standingEvery) {
		was := c.Standing()
		is, why := n.standing(c)
		if is >= cluster.Unready {
			n.unwritable.Store(&why)
		} else {
			n.unwritable.Store(nil)
		}
		c.SetStanding(is)
		switch {
		case is == was:
		case is == cluster.Isolated:
			n.env.Log.Error("the disk takes no writes: disconnecting from all peers until it does", zap.Error(why))
		case was == cluster.Isolated:
			n.env.Log.Info("the disk takes writes again: reconnecting to the peers")
		}
	}
}

// standing returns the standing that the disks allow, and the reason unless that is Writable.
func (n *Node) standing(c *cluster.Cluster) (cluster.Standing, error) {
	if err := n.storage.DiskSpace.Stalled(); err != nil {
		return cluster.Isolated, err
	}
	full := n.storage.DiskSpace.Err()
	if full == nil {
		return cluster.Writable, nil
	}
	live, writable := countWriters(c)
	peersMayWrite := writable > 0 || c.Standing() == cluster.Isolated // an isolated controller cannot know
	switch {
	case peersMayWrite && n.dropsUpdates():
		return cluster.Isolated, full
	case 2*writable >= live:
		return cluster.Unready, full
	}
	// Replicas fill their disks at about the same time. Clients must still reach them, to read and to make room.
	return cluster.ReadOnly, full
}

// countWriters returns the number of live controllers, and that of the peers which take writes.
func countWriters(c *cluster.Cluster) (live, writable int) {
	for _, m := range c.Members() {
		if m.Alive {
			live++
		}
		if m.Ready && !m.DiskFull && !m.Self {
			writable++
		}
	}
	return live, writable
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
