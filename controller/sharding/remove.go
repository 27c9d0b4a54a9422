package sharding

import (
	"context"
	"errors"
	"fmt"

	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/internal/report/status"
)

// This file has what `attune leave` needs beyond moving the replicas of a running controller. The interface Removals of
// the admin API explains the methods.

func (mgr Operations) Lists(name string) bool {
	shardMap := mgr.table().Map
	return shardMap != nil && len(shardMap.ShardsOn(name)) > 0
}

func (mgr Operations) GiveUpValues() { mgr.givesUpValues.Store(true) }

func (mgr Operations) Forget(ctx context.Context, name string, mayDrop func(gossips bool, others []string) error) error {
	return mgr.planner.update(ctx, func(m *placement.Map) (*placement.Map, error) {
		if m.Migration != nil {
			return nil, errors.New("a keyspace is being changed: wait until that has ended, or run attune keyspace cancel")
		}
		reports := mgr.planner.reports(ctx, peers.LiveMembers(mgr.c))
		next := m.Without(name)
		var risk error // is reported last, as the operator's consent would not help against the other reasons
		for _, number := range m.ShardsOn(name) {
			space := m.Space(number)
			if space == nil { // a migration has left it behind
				continue
			}
			others := servedBy(next, number, reports)
			if len(others) == 0 {
				return nil, fmt.Errorf("shard %d is not served without %s: bring that back, or repeat this in a minute; "+
					"if the shard is still not served, and you accept the loss of items, run attune recover --force-new-cluster first", number, name)
			}
			if risk == nil {
				risk = mayDrop(space.Gossips(), others)
			}
		}
		return next, risk
	})
}

// servedBy returns the names of the controllers whose assigned replicas of a shard serve.
func servedBy(m *placement.Map, number int, reports map[uint64]status.Report) (names []string) {
	for _, s := range m.Shards[number-1].Assignments {
		if stateIn(reports[s.ID], m, number, s) == placement.Serving {
			names = append(names, s.Name)
		}
	}
	return names
}
