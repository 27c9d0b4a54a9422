package sharding

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/internal/report/loss"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/wire"
)

const (
	// noQuorumAfter is how long replicas must be leaderless before recover considers their quorum
	// lost: longer than an election.
	noQuorumAfter = 3 * time.Second
	// renameAfter is the delay before a controller changes the id of its cluster. The change breaks its connections, so
	// all controllers must have responded by then.
	renameAfter = 300 * time.Millisecond
)

// recover continues without the controllers that do not respond, which an operator has declared lost.
// Each shard without a quorum continues with its most complete replica, or empty if it has none. The other shards do
// not change. recover returns when no shard lacks a quorum, with a description of its actions for the operator.
func (pl *planner) recover(ctx context.Context) (string, error) {
	done, err := pl.recoverMeta(ctx)
	if err != nil {
		return "", err
	}
	recovered := make(map[int]bool)
	for {
		actions, waiting, err := pl.recoverShards(ctx, recovered)
		done = append(done, actions...)
		switch {
		case errors.Is(err, errMapChanged):
		case err != nil && len(done) == 0:
			return "", err
		case err != nil, waiting:
		case len(done) == 0:
			return "", errors.New("not executed: every shard has a quorum")
		default:
			return strings.Join(done, "\n"), nil
		}
		if !sleep.For(ctx, decideEvery) {
			return "", errors.New(strings.Join(append(done, "not all shards are served yet: see attune show shards, and repeat this command"), "\n"))
		}
	}
}

// survivorOf returns the id of the controller that has the most complete replica of a group, or 0 if no replica has the
// data. replicas is by controller id. lost is false if the group may have a quorum.
func survivorOf(replicas map[uint64]status.ReplicaReport) (id uint64, lost bool) {
	for _, of := range slices.Sorted(maps.Keys(replicas)) { // all controllers must choose the same one
		h, best := replicas[of], replicas[id]
		switch {
		case h.State == placement.Absent, h.State == placement.Lost:
		case h.Leaderless < noQuorumAfter:
			return 0, false
		case h.State == placement.Stalled && slices.Compare(h.Log[:], best.Log[:]) >= 0:
			id = of
		}
	}
	return id, true
}

// renaming is the request of wire.CallRename.
type renaming struct {
	Cluster  [16]byte `json:"Cluster"`
	Survivor uint64   `json:"Survivor"` // the controller whose metadata group continues; the others join it again
}

// recoverMeta gives the metadata group a quorum, if it has none. The live controllers become a new cluster, because the
// lost controllers would form a quorum of the old cluster if they returned.
func (pl *planner) recoverMeta(ctx context.Context) (done []string, err error) {
	members, survivor, err := pl.metaSurvivor(ctx)
	if err != nil || survivor == 0 {
		return nil, err
	}
	if err := pl.continueWith(ctx, members, survivor); err != nil {
		return nil, err
	}
	return []string{"the live controllers are a new cluster; any other can join it only without its data directory"}, nil
}

// metaSurvivor returns the live members, and the one with the most complete metadata group. survivor is 0 if that
// group may have a quorum.
func (pl *planner) metaSurvivor(ctx context.Context) (members []members.Member, survivor uint64, err error) {
	members = peers.LiveMembers(pl.c)
	responses := pl.own.AskAll(ctx, pl.c, members, status.Request{Sections: status.WithReport})
	replicas := make(map[uint64]status.ReplicaReport)
	for _, m := range members {
		r := responses[m.ID]
		if r.Report == nil {
			return nil, 0, fmt.Errorf("not executed: a live controller does not respond: %s: %w", m.Name, cmp.Or(r.Err, ErrNoMap))
		}
		replicas[m.ID] = r.Report.Meta
	}
	survivor, lost := survivorOf(replicas)
	if lost && survivor == 0 {
		return nil, 0, errors.New("no live controller has the map of shards: restart all without their data")
	}
	return members, survivor, nil
}

// continueWith makes members a new cluster, which has the metadata group of survivor.
func (pl *planner) continueWith(ctx context.Context, members []members.Member, survivor uint64) error {
	request := renaming{Survivor: survivor}
	rand.Read(request.Cluster[:]) // it never fails
	if _, err := peers.CallAll(ctx, pl.c, members, wire.CallRename, pl.serveRename, request); err != nil {
		return err
	}
	for pl.meta.Sync(ctx) != nil || len(pl.reports(ctx, peers.LiveMembers(pl.c))) < len(members) {
		if !sleep.For(ctx, decideEvery) {
			return errors.New("the live controllers have not formed the new cluster yet: see attune show, and repeat this command")
		}
	}
	return nil
}

// serveRename handles wire.CallRename.
func (pl *planner) serveRename(_ context.Context, r renaming) (struct{}, error) {
	pl.c.ExpectRename()
	time.AfterFunc(renameAfter, func() {
		err := pl.meta.Group.Rename(r.Cluster)
		if err == nil && r.Survivor == pl.id {
			err = pl.meta.Group.Force()
		}
		pl.env.Log.Warn("FORCED a new cluster: controllers of the old one are rejected from now on", loss.Recover.Field(), zap.Error(err))
	})
	return struct{}{}, nil
}

// recoverShards stores a map in which the shards without a quorum continue with one replica, or empty. It does so once
// for each shard, and notes their numbers in recovered. It returns a line for each action.
//
// waiting reports that it must be called again. Groups lose their leaders at different times, and the planner adds replicas
// meanwhile, so it may be too early to judge some shards.
func (pl *planner) recoverShards(ctx context.Context, recovered map[int]bool) (done []string, waiting bool, err error) {
	if err := pl.meta.Sync(ctx); err != nil {
		return nil, false, fmt.Errorf("the map of shards has just lost its quorum; retry in %v: %w", noQuorumAfter, err)
	}
	m, it, err := pl.readMap()
	if err != nil || m == nil {
		return nil, false, cmp.Or(err, ErrNoMap)
	}
	live := peers.LiveMembers(pl.c)
	reports := pl.reports(ctx, live)
	if len(reports) < len(live) {
		return nil, true, nil // the silent controller may have the best replica of a shard
	}
	survivors := make(map[int]placement.Assignment)
	for i := range m.Shards {
		space := m.Space(i + 1)
		if space == nil {
			continue
		}
		replicas, assignments := make(map[uint64]status.ReplicaReport), make(map[uint64]placement.Assignment)
		opening, leads := false, false
		for n, s := range m.Shards[i].All() {
			r, answers := reports[s.ID]
			replicas[s.ID], assignments[s.ID] = r.Of(i+1, s.Incarnation), s
			assigned := answers && n < len(m.Shards[i].Assignments)
			opening = opening || (assigned && replicas[s.ID].State == placement.Absent)
			leads = leads || replicas[s.ID].Leads
		}
		id, lost := survivorOf(replicas)
		lacksLeader := !leads && !space.Gossips()
		waiting = waiting || lost || lacksLeader
		if !lost || opening || recovered[i+1] {
			continue
		}
		survivors[i+1] = assignments[id]
		if id == 0 {
			done = append(done, fmt.Sprintf("shard %d has no replica left, and begins empty", i+1))
		} else {
			done = append(done, fmt.Sprintf("shard %d continues with the data of %s", i+1, assignments[id].Name))
		}
	}
	for _, name := range replacedSilent(m, reports) {
		done = append(done, fmt.Sprintf("%s is forgotten, with any writes that only it has", name))
	}
	if len(done) == 0 {
		return nil, waiting, nil
	}
	next := m.Recover(survivors, pl.controllers(make(presences), nil, reports), pl.c.WallClock().UnixMilli())
	if err := pl.store(ctx, next, it); err != nil {
		return nil, false, err
	}
	for number := range survivors {
		recovered[number] = true
	}
	return done, waiting, nil
}

// replacedSilent returns the names of the controllers that have not responded, and whose replicas were
// given to others.
func replacedSilent(m *placement.Map, reports map[uint64]status.Report) (names []string) {
	for _, sh := range m.Shards {
		for _, s := range sh.Outgoing {
			if _, answers := reports[s.ID]; !answers {
				names = append(names, s.Name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
