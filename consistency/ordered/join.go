package ordered

import (
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/consistency/ordered/group"
	"github.com/attunekv/attune/consistency/ordered/machine"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/wire"
)

const (
	joinEvery = 300 * time.Millisecond
	// orphanedAfter is how long a new member waits for a leader before it concludes that its cluster has ended. It is
	// longer than an election.
	orphanedAfter = 5 * time.Second
)

// joinRequest returns the request body for wire.CallJoin.
func (e *Engine) joinRequest() []byte { return machine.AppendMember(nil, e.ident.ID, e.o.Name) }

// join requests admission whenever the core wants that, until the engine is closed.
func (e *Engine) join() {
	led := time.Now() // when this member last knew of a leader
	for {
		var refused error
		if wanted, _ := ask(e.ctx, e, (*group.Core).WantsToJoin); wanted {
			_, refused = e.cluster.Ask(e.ctx, wire.CallJoin, e.joinRequest()) // retried by the loop
			_ = e.do(e.ctx, e.resumeBootstrap)                                // an error stops the controller
		}
		if refused == nil {
			led = time.Now()
		} else if time.Since(led) > orphanedAfter && e.mayStartOver() {
			e.mustStop(cluster.ErrEnded)
		}
		e.updateProof()
		e.outliveRestarts()
		e.updateAdvice()
		if !sleep.For(e.ctx, joinEvery) {
			return
		}
	}
}

// mayStartOver reports whether a member without a leader should give its cluster up. No peer may depend on it, and
// none may be merely out of reach, as that one could still lead.
func (e *Engine) mayStartOver() bool {
	unreachable := func(m members.Member) bool { return !m.Alive && !m.Left }
	if e.hasServed() || e.sharded() || e.o.DataDir != "" || slices.ContainsFunc(e.cluster.Members(), unreachable) {
		return false
	}
	votes, err := ask(e.ctx, e, (*group.Core).Votes)
	return err == nil && !votes
}

// resumeBootstrap continues a bootstrap whose other voter has restarted without its state.
func (e *Engine) resumeBootstrap(c *group.Core) error {
	other := c.StrandedBy()
	name := e.machine.State.Members[other]
	restarted := other != 0 && slices.ContainsFunc(e.cluster.Members(), func(m members.Member) bool {
		return m.Name == name && m.ID != other && m.Alive
	})
	if !restarted {
		return nil
	}
	e.log.Warn("the other voter has restarted without its data during the bootstrap: continuing it here", zap.String("peer", name))
	return e.stopIfFailed(c.Force())
}
