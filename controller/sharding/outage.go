package sharding

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/readrule"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/report/failure"
)

// Outage returns an error of package failure if no shard can execute a write here, nor a read with the given rule.
// lasted is for how long no write could be executed. It asks no peer, and does not block.
func (set *Set) Outage(rule *readrule.Rule, lasted time.Duration) error {
	table := set.gate.Table()
	readsGoOn := func(number int) bool {
		level := table.Root.Level
		if table.Sharded() {
			space := table.Map.Space(number)
			if space == nil { // the shard is retired
				return false
			}
			level = config.LevelOf(space)
		}
		return shard.ReadsWithoutQuorum(level, table.Keyspace(number).Reads.Or(set.env.InUse().Reads), rule, lasted)
	}
	if !table.Sharded() && set.gate.State() == route.GateRejecting {
		return failure.Cutover
	}
	why := failure.NoHolder
	for sh := range table.Serving() {
		if sh.Gossips() || readsGoOn(sh.Number) {
			return nil
		}
		switch err := sh.Engine.Health(); {
		case errors.Is(err, failure.DiskHangs):
			why = err
		case errors.Is(err, failure.NoQuorum):
			why = cmp.Or(sh.Disk.Stalled(), failure.NoQuorum)
		default:
			return nil
		}
	}
	if !table.Sharded() {
		return why
	}
	mgr := set.manager.Load()
	members := mgr.membersByID()
	reachable := func(id uint64) bool { return mgr.reaches(members[id]) }
	for _, number := range table.Map.Spaces.Numbers() {
		if table.Here(number) != nil || !slices.ContainsFunc(table.Holders(number), reachable) {
			continue
		}
		if readsGoOn(number) || mgr.reachShard(table.Map, number, members) == nil {
			return nil
		}
	}
	return why
}

// ReachesMajority reports whether more than half of the cluster's voters respond before ctx ends.
func (set *Set) ReachesMajority(ctx context.Context) bool {
	c, voters := set.env.Cluster.Load(), set.voters()
	if len(voters) == 0 {
		return false
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var missing atomic.Int64
	missing.Store(int64(len(voters)/2 + 1))
	var pings sync.WaitGroup
	for _, m := range c.Members() {
		if !slices.Contains(voters, m.Name) {
			continue
		}
		pings.Go(func() {
			responds := m.Self || c.Ping(ctx, m.ID) == nil
			if responds && missing.Add(-1) == 0 {
				cancel()
			}
		})
	}
	pings.Wait()
	return missing.Load() <= 0
}

// MemberNames returns the names of the controllers, including those that this one has not seen since its start. complete
// is false if there may be further ones.
func (set *Set) MemberNames() (names []string, complete bool) {
	root, nameless := set.root(), 0
	if root.Group != nil {
		for _, m := range root.Group.Status().Members {
			names = append(names, m.Name)
		}
	} else if g, ok := root.Gossiping(); ok {
		v := g.Roster()
		names, nameless = append(v.Counted(), set.env.Config.Name), v.Nameless
	}
	select {
	case <-root.Engine.Ready():
		return names, nameless == 0
	default: // the engine may not have counted them yet
		return names, nameless == 0 && len(names) >= set.env.Config.Expect
	}
}

// voters returns the names of the voters for the only shard, or else for the map of shards.
func (set *Set) voters() (names []string) {
	table := set.gate.Table()
	sh := table.Root
	if table.Sharded() {
		sh = set.manager.Load().meta
	}
	if sh.Group == nil {
		return nil
	}
	for _, m := range sh.Group.Status().Members {
		if m.Voter {
			names = append(names, m.Name)
		}
	}
	return names
}
