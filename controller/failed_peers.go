package controller

import (
	"slices"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/internal/report/loss"
)

// reportFailedPeers logs each peer that goes without leaving, and without keeping its data, until the controller ends.
// At causal and eventual it may take acknowledged writes with it, and no other controller can know whether it has.
func (n *Node) reportFailedPeers(c *cluster.Cluster) {
	watched := make(map[uint64]string) // the names of the peers that may have writes, by id
	for {
		changed := c.NextChange()
		for id, name := range watched {
			m, known := c.Member(id) // it is unknown once another instance has taken its name
			mayReturn := known && !m.Left && n.env.Config.StateDir() != ""
			if m.Alive || mayReturn {
				continue
			}
			delete(watched, id)
			if !m.Left && !c.ReplacedAfterLeaving(name, id) && n.gossips() {
				n.env.Log.Warn("a controller is gone without a handover: writes that only it has are lost, unless it returns with its data",
					zap.String("peer", name), loss.Unreplicated.Field())
			}
		}
		for _, m := range c.Members() {
			if m.Ready && !m.Self {
				watched[m.ID] = m.Name
			}
		}
		select {
		case <-changed:
		case <-n.env.Ctx.Done():
			return
		}
	}
}

// gossips reports whether some keyspace is causal or eventual.
func (n *Node) gossips() bool {
	if m := n.gate.Table().Map; m != nil {
		return slices.ContainsFunc(m.Spaces, func(s placement.Space) bool { return s.Gossips() })
	}
	return n.shards.Level() >= consistency.Causal
}
