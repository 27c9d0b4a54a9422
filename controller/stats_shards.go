package controller

import (
	"fmt"

	"github.com/attunekv/attune/protocol"
)

// shardStats answers `stats shards`, which reports how many shards lack replicas. It asks all controllers, which may
// take a second. In a cluster with one shard the response is empty.
func (n *Node) shardStats(r *protocol.Request, send func([]byte) error) error {
	sharding := n.shards.Sharding()
	if sharding == nil {
		return send(r.AppendStatEnd(nil))
	}
	placement, err := sharding.Placement(n.env.Ctx)
	if err != nil {
		return send(r.AppendError(nil, err.Error()))
	}
	members := 0
	for _, m := range n.env.Cluster.Load().Members() {
		if !m.Left {
			members++
		}
	}
	copies := placement.Copies(max(members, n.env.Config.Expect, len(placement.Controllers)))
	var reply []byte
	emit := func(name string, value any) { reply = r.AppendStat(reply, name, fmt.Sprint(value)) }
	emit("shards", copies.Shards)
	emit("shards_unavailable", copies.Unavailable)
	emit("shards_short", copies.Short)
	emit("shards_single", copies.Single)
	emit("shards_filling", copies.Filling)
	emit("shards_waiting", copies.Waiting)
	emit("shards_no_room", copies.NoRoom)
	emit("replicas", copies.Wanted)
	emit("replace_after", n.env.Config.ReplaceAfter)
	if advice := n.shards.Advice(n.env.Ctx); advice != "" {
		emit("advice", advice)
	}
	return send(r.AppendStatEnd(reply))
}
