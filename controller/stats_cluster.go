package controller

import (
	"fmt"

	"github.com/attunekv/attune/controller/sharding"
	"github.com/attunekv/attune/internal/health"
	"github.com/attunekv/attune/internal/status"
	"github.com/attunekv/attune/protocol"
)

// summary returns that section of the status.
func (n *Node) summary() *status.Summary {
	return n.describer.Status(n.env.Ctx, status.Request{Sections: status.WithSummary}).Summary
}

// sendClusterStats responds with the result of clusterStats.
func (n *Node) sendClusterStats(r *protocol.Request, section string, send func([]byte) error) error {
	var reply []byte
	emit := func(name string, value any) { reply = r.AppendStat(reply, name, fmt.Sprint(value)) }
	if err := n.clusterStats(section, emit); err != nil {
		return send(r.AppendError(nil, err.Error()))
	}
	return send(r.AppendStatEnd(reply))
}

// clusterStats emits a section of the statistics for which all controllers are asked. That may take a second.
func (n *Node) clusterStats(section string, emit status.Emit) error {
	switch {
	case section == "status":
		return n.describer.Survey(n.env.Ctx, health.Needs).EncodedStats(emit)
	case section == "troubles":
		n.describer.Survey(n.env.Ctx, status.WithTroubles|status.WithRooms).TroubleStats(emit)
	case section == "shards" && n.shards.Sharding() != nil:
		s := n.describer.Survey(n.env.Ctx, status.WithReport)
		if s.Shards == nil {
			return sharding.ErrNoMap
		}
		s.ShardStats(emit)
	}
	return nil
}
