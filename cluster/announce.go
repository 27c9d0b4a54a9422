package cluster

import (
	"fmt"
	"time"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/internal/resource/sleep"
)

// SetCluster makes this controller a member of a cluster: it announces that by gossip and in its handshakes, and
// rejects members of other clusters. A controller belongs to one cluster until Close: a later call with another id
// sends an error to [Cluster.Fatal], but see [Cluster.ChangeCluster].
func (c *Cluster) SetCluster(clusterID [16]byte) {
	hash := Hash(clusterID)
	switch old := c.hash.Load(); old {
	case 0:
		c.setCluster(hash)
	case hash:
	default:
		c.fatalError(fmt.Errorf("this controller belongs to cluster %016x and cannot join %016x: restart it", old, hash))
	}
}

// ChangeCluster moves this controller to another cluster, after an operator forced it to continue without its peers.
// These peers are members of a foreign cluster from then on.
func (c *Cluster) ChangeCluster(clusterID [16]byte) { c.setCluster(Hash(clusterID)) }

func (c *Cluster) setCluster(hash uint64) {
	c.hash.Store(hash)
	c.conns.closeIf(func(p connPeer) bool { return members.Foreign(p.cluster, hash) })
	c.links.reconnectAll()
	c.bootstrap.end() // from now on, founders are refused because this controller has a cluster
	sleep.Wake(c.metaChanged)
	c.members.Changed()
}

// SetReady announces whether this controller serves clients.
func (c *Cluster) SetReady(ready bool) {
	if c.ready.Swap(ready) != ready {
		sleep.Wake(c.metaChanged)
		c.members.Changed()
	}
}

// ExpectRename announces that all members are about to call [Cluster.ChangeCluster]. They do so at slightly different times,
// so for some seconds the log reports no second cluster. [Bus.Enter] calls it, too, for a rename that came just before.
func (c *Cluster) ExpectRename() { c.warnings.renamedAt.Store(new(time.Now())) }

// SetDegradation changes the degradation. One goroutine calls it.
func (c *Cluster) SetDegradation(s Degradation) {
	if Degradation(c.degradation.Swap(uint32(s))) == s {
		return
	}
	c.faults.setIsolated(s == Isolated)
	if s == Isolated {
		c.conns.closeIf(func(connPeer) bool { return true }) // peers notice that at once, as after a kill
	}
	sleep.Wake(c.metaChanged)
	c.members.Changed()
}

// SetDiskSlow announces [members.Member.DiskSlow].
func (c *Cluster) SetDiskSlow(slow bool) {
	if c.diskSlow.Swap(slow) != slow {
		sleep.Wake(c.metaChanged)
	}
}

// SetGossipKeys replaces the keys at run time. A key must be known to all controllers before any controller lists it
// first. To change from or to plain text, gossip is closed for a moment, which peers do not notice.
func (c *Cluster) SetGossipKeys(k GossipKeys) { c.discovery.keys.set(k) }
