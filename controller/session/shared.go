package session

import (
	"context"
	"time"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/keylog"
	"github.com/attunekv/attune/controller/login"
	"github.com/attunekv/attune/controller/readrule"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/top"
	"github.com/attunekv/attune/controller/warmfrom"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/pauses"
)

// Shared is what the sessions of a controller have in common.
type Shared struct {
	env       *env.Env
	gate      *route.Gate
	inspector Inspector
	logins    *login.Logins
	pauses    *pauses.Detector
	monitor   *top.Monitor // may be nil; set before clients are served
	keylog    *keylog.Log  // may be nil; set before clients are served
	moves     moves
	stripes   stripes
	outage    outage
	clock     announcedClock
}

// NewShared returns the common state of sessions whose commands pass through the gate g. They reject the writes that have waited
// through a pause which p has noticed.
func NewShared(e *env.Env, g *route.Gate, inspect Inspector, l *login.Logins, p *pauses.Detector) *Shared {
	return &Shared{env: e, gate: g, inspector: inspect, logins: l, pauses: p, clock: newAnnouncedClock()}
}

// UseObservers makes sessions report their commands to m and l. It is called before clients are served.
func (sh *Shared) UseObservers(m *top.Monitor, l *keylog.Log) { sh.monitor, sh.keylog = m, l }

// UseOldFleet makes sessions use old, which may be nil, from their next batch on.
func (sh *Shared) UseOldFleet(old *warmfrom.Fleet) { sh.moves.own.Store(old) }

// SetMovesOfPeers names the moves for which peers pass commands. Sessions refuse those that they do not pass themselves.
func (sh *Shared) SetMovesOfPeers(all []members.Move) {
	if len(all) == 0 {
		sh.moves.ofPeers.Store(nil)
	} else {
		sh.moves.ofPeers.Store(&all)
	}
}

// WatchOutages makes sessions dismiss clients as check says, unless reachesMajority returns true. While unfit returns
// true, they also dismiss the clients whose writes with noreply fail. It returns when the controller ends.
func (sh *Shared) WatchOutages(check OutageFunc, reachesMajority func(context.Context) bool, unfit func() bool) {
	o := &sh.outage
	o.check = check // sessions read it only after since is set
	strictest := readrule.Rule{Level: consistency.Linearizable, HasLevel: true}
	for sleep.For(sh.env.Ctx, outageEvery) {
		o.unfit.Store(unfit())
		switch since := o.since.Load(); {
		case check(&strictest, 0) == nil:
			o.since.Store(nil)
			o.apart.Store(false)
		case since == nil:
			o.since.Store(new(time.Now()))
		case time.Since(*since) >= DismissAfter-reachTimeout:
			ctx, cancel := context.WithTimeout(sh.env.Ctx, reachTimeout)
			o.apart.Store(!reachesMajority(ctx))
			cancel()
		}
	}
}
