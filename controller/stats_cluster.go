package controller

import (
	"fmt"

	"github.com/attunekv/attune/controller/sharding"
	"github.com/attunekv/attune/internal/report/health"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/protocol"
)

// summary returns that section of the status.
func (n *Node) summary() *status.Summary {
	return n.describer.Status(n.env.Ctx, status.Request{Sections: status.WithSummary}).Summary
}

// sendStats responds with the statistics that produce emits, or with its error.
func sendStats(r *protocol.Request, send func([]byte) error, produce func(status.Emit) error) error {
	var reply []byte
	emit := func(name string, value any) { reply = r.AppendStat(reply, name, fmt.Sprint(value)) }
	if err := produce(emit); err != nil {
		return send(r.AppendError(nil, err.Error()))
	}
	return send(r.AppendStatEnd(reply))
}

// clusterStats emits a section of the statistics for which all controllers are asked. That may take a second.
// isConfined is [session.Inspection.IsConfined].
func (n *Node) clusterStats(section string, isConfined bool, emit status.Emit) error {
	survey := func() *status.Survey {
		s := n.describer.Survey(n.env.Ctx, health.Needs)
		if isConfined {
			s.HideApplications()
		}
		return s
	}
	switch {
	case section == "status":
		return survey().EncodedStats(emit)
	case section == "filled":
		n.fillStats(emit)
	case section == "troubles":
		survey().TroubleStats(emit)
	case section == "shards" && n.shards.Sharding() != nil:
		s := n.describer.Survey(n.env.Ctx, status.WithReport)
		if s.Shards == nil {
			return sharding.ErrNoMap
		}
		s.ShardStats(emit)
	}
	return nil
}

// fillStats emits what `attune ready --filled` needs to know of a controller that has no admin address: filled is yes or
// no, waits is the reason for no, and warning is what could not be checked.
func (n *Node) fillStats(emit status.Emit) {
	fill := n.checkFill()
	if fill.Waits == "" {
		emit("filled", "yes")
	} else {
		emit("filled", "no")
		emit("waits", status.Printable(fill.Waits))
	}
	if fill.Warning != "" {
		emit("warning", status.Printable(fill.Warning))
	}
}

// checkFill checks anew whether the backend and the shards of this controller hold all their data.
func (n *Node) checkFill() health.Fill {
	behind := n.admin.CheckReplicas(n.env.Ctx)
	own := n.describer.Status(n.env.Ctx, status.Request{Sections: status.WithSummary | status.WithSurplus}).Summary
	own.FillPending = own.FillPending || behind
	fill := health.Filled(own)
	if err := health.Unreplaced(own); err != nil && fill.Waits == "" {
		fill.Waits = err.Error()
	}
	shards := n.shards.Sharding()
	if fill.Waits != "" || shards == nil {
		return fill
	}
	placement, err := shards.Placement(n.env.Ctx)
	if err == nil {
		err = health.Receives(placement, own.Name)
	}
	if err != nil {
		fill.Waits = err.Error()
	}
	return fill
}
