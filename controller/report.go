package controller

import (
	"time"

	"github.com/attunekv/attune/controller/reports"
	"github.com/attunekv/attune/controller/session"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/report/usage"
	"github.com/attunekv/attune/internal/transport/address"
	"github.com/attunekv/attune/protocol"
)

// takeReport answers the command report.
func (n *Node) takeReport(r session.Inspection) {
	if !r.IsStream() {
		r.RespondText("ERROR")
		return
	}
	report, err := usage.Parse(r.Args[0])
	if err != nil {
		r.RespondText("CLIENT_ERROR " + err.Error())
		return
	}
	user, remote := r.Origin()
	from := reports.Sender{Application: r.Application(), User: user, Address: string(address.Of(remote).Host()), Issued: r.LoginIssued()}
	if err := n.reports.Add(from, &report, time.Now()); err != nil {
		r.RespondText("SERVER_ERROR " + err.Error())
		return
	}
	r.ReserveForReports()
	r.RespondText(protocol.ReportTaken)
}

// applicationStats answers `stats applications`, which is for attune show: the values together are a [status.Applications] as JSON.
func (n *Node) applicationStats(r session.Inspection) {
	if r.IsConfined() {
		r.Deny()
		r.Respond(r.AppendReply)
		return
	}
	r.Stream(func(send func([]byte) error) error {
		return sendStats(r.Request, send, func(emit status.Emit) error { return status.EmitEncoded(n.describer.Applications(n.env.Ctx), emit) })
	})
}
