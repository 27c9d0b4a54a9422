package sharding

import (
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/shard"
)

// If half of the voters of the metadata group restart without their data, it has lost its quorum for good. Once all
// controllers run, nothing is left to wait for, and the one with the longest log does what attune recover would.
//
// The last changes of the map may be lost then. At causal and eventual that does no harm, as no running controller has
// seen them. At the ordered levels a replica that they had replaced would serve old values, so an operator must decide.

// healTimeout bounds an attempt.
const healTimeout = 45 * time.Second

// forgetter is a [consistency.Group] that knows whether restarts have cost its quorum.
type forgetter interface {
	Forgotten() []string
	Advice() string
}

// forgotten returns the controllers whose restarts have cost the metadata group its quorum, or nil.
func (pl *planner) forgotten() []string {
	if group, ok := pl.meta.Group.(forgetter); ok {
		return group.Forgotten()
	}
	return nil
}

// heal gives the metadata group its quorum back whenever that needs no operator, until the manager closes.
func (pl *planner) heal() {
	for env.Sleep(pl.ctx, time.Second) {
		if !pl.mayHeal() {
			continue
		}
		ctx, cancel := context.WithTimeout(pl.ctx, healTimeout)
		if members, survivor, err := pl.metaSurvivor(ctx); err == nil && survivor == pl.id {
			pl.env.Log.Warn("too many controllers have restarted without their data: continuing with the map of shards here", zap.Strings("restarted", pl.forgotten()))
			if err := pl.continueWith(ctx, members, survivor); err != nil {
				pl.env.Log.Warn("the map of shards has no quorum yet", zap.Error(err))
			}
		}
		cancel()
	}
}

func (pl *planner) mayHeal() bool {
	if pl.forgotten() == nil {
		return false
	}
	m, _, err := pl.readMap()
	return err == nil && m != nil && !hasOrderedKeys(m) && pl.allRun(m)
}

// hasOrderedKeys reports whether a keyspace is linearizable or sequential, or will be after the migration.
func hasOrderedKeys(m *placement.Map) bool {
	ordered := func(s placement.Space) bool { return !s.Gossips() }
	return slices.ContainsFunc(m.Spaces, ordered) || (m.Migration != nil && slices.ContainsFunc(m.Migration.Spaces, ordered))
}

// allRun reports whether a controller runs under each name in the map and in the metadata group. An absent one may have
// a newer map, and could not return to the new cluster with its data.
func (pl *planner) allRun(m *placement.Map) bool {
	members := pl.c.Members()
	runs := func(name string) bool {
		return slices.ContainsFunc(members, func(m cluster.Member) bool { return m.Name == name && m.Alive })
	}
	for _, holder := range m.Controllers() {
		if !runs(holder.Name) {
			return false
		}
	}
	for _, member := range pl.meta.Group.Status().Members {
		if !runs(member.Name) {
			return false
		}
	}
	return true
}

// advice returns what an operator must do if restarts have cost a local replica its quorum, or else "".
func (mgr *Manager) advice() string {
	for _, sh := range slices.AppendSeq([]*shard.Shard{mgr.meta}, mgr.table().Serving()) {
		if group, ok := sh.Group.(forgetter); ok && group.Advice() != "" {
			return group.Advice()
		}
	}
	return ""
}
