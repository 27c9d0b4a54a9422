package controller

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/attunekv/attune/protocol"
)

// shardStats emits `stats shards`, which reports how many shards lack replicas. It asks all controllers, which may
// take a second. In a cluster with one shard the response is empty.
func (n *Node) shardStats(emit func(string, any)) error {
	sharding := n.shards.Sharding()
	if sharding == nil {
		return nil
	}
	placement, err := sharding.Placement(n.env.Ctx)
	if err != nil {
		return err
	}
	members := 0
	for _, m := range n.env.Cluster.Load().Members() {
		if !m.Left {
			members++
		}
	}
	copies := placement.Copies(max(members, n.env.Config.Expect, len(placement.Controllers)))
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
	var full []string
	for _, k := range placement.Keyspaces.All {
		full = append(full, fmt.Sprint(cmp.Or(k.Prefix, `""`), " ", k.Full))
	}
	emit("keyspaces_percent_full", strings.Join(full, ", "))
	return nil
}

// sendStats responds with a section of the statistics, or with its error.
func sendStats(r *protocol.Request, send func([]byte) error, section func(emit func(string, any)) error) error {
	var reply []byte
	if err := section(func(name string, value any) { reply = r.AppendStat(reply, name, fmt.Sprint(value)) }); err != nil {
		return send(r.AppendError(nil, err.Error()))
	}
	return send(r.AppendStatEnd(reply))
}
