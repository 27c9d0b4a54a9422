package server

import (
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/readrule"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/protocol"
)

// Clients turn to another server when a connection fails, and not when a command does. So a port that can serve nothing
// dismisses its clients: it resets their connections at the next command that it cannot execute. That includes version,
// with which load balancers and Dalli test a new connection; Dalli would otherwise connect again for ever.

const (
	outageEvery = 250 * time.Millisecond
	// dismissAfter is longer than an election, during which commands had better wait.
	dismissAfter = 3 * time.Second
)

// OutageFunc returns why neither a write nor a read with a rule can be executed, whatever its key; or else nil.
// lasted is for how long no write could be executed. It must not block.
type OutageFunc func(rule *readrule.Rule, lasted time.Duration) error

// outage tracks since when no write can be executed.
type outage struct {
	check OutageFunc
	since atomic.Pointer[time.Time] // nil while some writes can
}

// WatchOutages makes the server dismiss clients as check says. It returns when the controller ends.
func (srv *Server) WatchOutages(check OutageFunc) {
	o := &srv.outage
	o.check = check // sessions read it only after since is set
	strictest := readrule.Rule{Level: consistency.Linearizable, HasLevel: true}
	for env.Sleep(srv.env.Ctx, outageEvery) {
		if check(&strictest, 0) == nil {
			o.since.Store(nil)
		} else if o.since.Load() == nil {
			o.since.Store(new(time.Now()))
		}
	}
}

// dismiss makes the session end at the first command of a new batch that an outage keeps from being executed.
func (s *session) dismiss(lasted time.Duration) {
	if lasted < dismissAfter || s.client.http || s.client.operator {
		return
	}
	why := s.outage.check(&s.client.port, lasted) // asked again, so that a controller which is ready dismisses no client
	if why == nil {
		return
	}
	last := slices.IndexFunc(s.work.batch[:s.n], func(r protocol.Request) bool {
		if r.Kind == protocol.Op && r.Hint != nil && shard.IsRead(&r.Op) {
			return s.outage.check(s.client.rule(&r), lasted) != nil
		}
		return r.Kind == protocol.Op || r.Kind == protocol.Version
	})
	if last < 0 {
		return
	}
	r := &s.work.batch[last]
	if r.Kind == protocol.Op {
		s.tally.op(r, &attune.Result{Status: attune.Failed, Err: why})
	}
	s.n, s.dismissed = last, true
	s.dismissal = r.AppendDismissal(nil, why)
}

// reset closes a TCP connection so that its client gets an error, and not the end of its input.
func reset(c net.Conn) {
	if secure, ok := c.(*tlsConn); ok {
		c = secure.at.Conn
	}
	if tcp, ok := c.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // it fails only if the connection is closed
		tcp.Close()
	}
}
