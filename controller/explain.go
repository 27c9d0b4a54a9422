package controller

import (
	"fmt"

	"github.com/attunekv/attune/controller/session"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/protocol"
)

// explain answers `stats explain KEY`, which is /explain under the namespace and the rights of a client. As a section of the
// statistics, it passes any proxy.
func (n *Node) explain(r session.Inspection) {
	if len(r.Args) != 2 || len(r.Args[1]) > protocol.MaxKey {
		r.RespondText("CLIENT_ERROR usage: stats explain KEY")
		return
	}
	stored := r.Namespace().AppendKey(nil, r.Args[1])
	if !r.MayUse()(stored) || shard.IsReserved(stored) {
		r.Deny()
		r.Respond(r.AppendReply)
		return
	}
	r.Stream(func(send func([]byte) error) error { // the peers are asked
		var reply []byte
		emit := func(name string, value any) { reply = r.AppendStat(reply, name, fmt.Sprint(value)) }
		x := n.admin.Explain(n.env.Ctx, stored)
		emit("get", x.Get)
		emit("why", status.Printable(x.Why))
		if err := status.EmitEncoded(x, emit); err != nil {
			return send(r.AppendError(nil, err.Error()))
		}
		return send(r.AppendStatEnd(reply))
	})
}
