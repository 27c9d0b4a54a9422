package sharding

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/replica/room"
)

// report is the status that a controller sends to its peers.
type report struct {
	Zone      string                `json:"zone,omitempty"`
	Durable   bool                  `json:"keeps,omitempty"`    // its replicas are on disk
	Stopping  bool                  `json:"stopping,omitempty"` // it is about to exit, and will lose its replicas
	Exiting   bool                  `json:"exiting,omitempty"`  // it is stopping, and no longer hands replicas over
	Meta      replicaReport         `json:"directory"`          // its replica of the metadata group
	Replicas  map[int]replicaReport `json:"holds"`              // by shard
	Epoch     uint64                `json:"epoch"`              // the epoch of the map in use
	Migration migrationReport       `json:"migration,omitzero"`
	Limits    map[int]size          `json:"limits,omitempty"` // of the keyspaces without eviction, by their first shards
	Advice    string                `json:"advice,omitempty"` // see Manager.advice

	KnowsClientHashing bool     `json:"knows_client_hashing,omitempty"` // always set, as releases up to 0.4.0 require it
	KnowsHashTag       bool     `json:"knows_hash_tag,omitempty"`       // always set, as releases up to 0.5.0 require it
	Listen             []string `json:"listen,omitempty"`               // host:port or path of each client address
	// Commands counts the commands of the controller's clients since its start. Forwarded counts the commands among
	// them that it has sent to a peer.
	Commands  uint64 `json:"commands,omitempty"`
	Forwarded uint64 `json:"forwarded,omitempty"`
}

// replicaReport describes a replica.
type replicaReport struct {
	Incarnation  uint16          `json:"life"`
	State        placement.State `json:"state"`
	Leaves       bool            `json:"leaves,omitempty"` // the replica is outgoing
	Items        int64           `json:"items"`
	Bytes        int64           `json:"bytes"`
	Received     int64           `json:"received,omitempty"` // see [index.Index.Received]
	BackendBytes int64           `json:"backend_bytes,omitempty"`
	Values       int64           `json:"values,omitempty"`   // bytes of keys and values in a backend without a capacity
	Bound        float64         `json:"bound,omitempty"`    // the fraction of its servers that it may take without eviction
	Full         int64           `json:"full,omitempty"`     // see [admin.Keyspace]
	Fallback     bool            `json:"fallback,omitempty"` // it is partitioned from its peers, and serves reads by the fallback
	// The rest is set at the ordered levels only. Log is the term and the index of the newest entry.
	Leads      bool          `json:"leads,omitempty"`
	Leaderless time.Duration `json:"leaderless,omitempty"`
	Log        [2]uint64     `json:"log,omitzero"`
	Members    []uint64      `json:"members,omitempty"` // the ids of the members of its group
}

// of returns the reported status of a replica; zero if it is not running.
func (r report) of(shard int, s placement.Assignment) replicaReport {
	if h := r.Replicas[shard]; h.Incarnation == s.Incarnation {
		return h
	}
	return replicaReport{}
}

// stateIn returns the state of a replica that a map lists.
func (r report) stateIn(m *placement.Map, shard int, s placement.Assignment) placement.State {
	// A controller with an older map may still open the replica.
	if r.Epoch >= m.Epoch && r.Replicas[shard].Incarnation != s.Incarnation && slices.Contains(m.Shards[shard-1].Outgoing, s) {
		return placement.Released
	}
	return r.of(shard, s).State
}

// describe returns the report of an open replica, with the state Filling or Stalled. The caller sets the other states.
func describe(sh *shard.Shard) replicaReport {
	h := replicaReport{State: placement.Filling, Items: int64(sh.Replica.Len()), Bytes: sh.Replica.Room.Usage(), Fallback: sh.Degraded()}
	h.Received = sh.Replica.Index.Received()
	h.BackendBytes, h.Full = sh.Replica.Index.BackendBytes(), sh.Replica.Room.PercentFull()
	if _, bounded := sh.Replica.Room.BackendKind(); sh.Remote && !bounded {
		h.Values = sh.Replica.Stats().Bytes
	}
	if !sh.Replica.Policy.Evicts() {
		h.Bound = sh.Replica.Room.Granted(room.Servers).Most
	}
	if sh.Group != nil {
		st := sh.Group.Status()
		h.Leads, h.Leaderless, h.Log = st.Role == "leader", st.Leaderless, [2]uint64{st.LastTerm, st.Last}
		for _, m := range st.Members {
			h.Members = append(h.Members, m.ID)
		}
		if st.Serving && st.Leader == "" {
			h.State = placement.Stalled
		}
	}
	return h
}

// report describes this controller.
func (mgr *Manager) report() report {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	r := report{Zone: mgr.env.Config.Zone, Durable: mgr.env.Config.StateDir() != "", Meta: describe(mgr.meta), Replicas: make(map[int]replicaReport)}
	r.Advice = mgr.advice()
	r.Stopping, r.Exiting = mgr.stopping.Load(), mgr.exiting.Load()
	r.KnowsHashTag = true
	r.KnowsClientHashing, r.Listen = true, clientAddrs(mgr.env.Config.Listen, mgr.c.PeerAddr())
	r.Commands, r.Forwarded = mgr.gate.Arrivals.Counts()
	if shardMap := mgr.table().Map; shardMap != nil {
		r.Epoch, r.Migration = shardMap.Epoch, mgr.migration.report()
		r.Limits = mgr.limitsWithoutEviction(shardMap)
	}
	for number, h := range mgr.replicas {
		var held replicaReport
		if h.sh != nil {
			held = describe(h.sh)
		}
		switch {
		case h.lost():
			held.State = placement.Lost
		case h.sh == nil:
		case h.reassigned() && h.sh.Group != nil && h.sh.Group.Status().MayBeRemoved:
			held.State = placement.Withdrawn
		case h.served() && mgr.mayServe(h.sh) && h.sh.Engine.Health() == nil:
			held.State = placement.Serving
		case h.served():
			held.State = placement.Stalled
		}
		held.Incarnation, held.Leaves = h.assignment.Incarnation, h.reassigned()
		r.Replicas[number] = held
	}
	return r
}

// size returns the bytes of the items where their values are.
func (h replicaReport) size() int64 { return cmp.Or(h.BackendBytes, h.Values, h.Bytes) }

// state returns the name of the state of a replica, for operators.
func (h replicaReport) state() string {
	switch {
	case h.Leaves:
		return admin.Leaving
	case h.State == placement.Serving:
		return admin.Serving
	case h.State == placement.Stalled, h.State == placement.Lost:
		return admin.Failing
	}
	return admin.Filling
}

func (mgr *Manager) serveReport(context.Context, struct{}) (report, error) {
	return mgr.report(), mgr.ctx.Err()
}

// placement asks all live controllers for their reports, and describes the replicas of all shards for operators.
func (mgr *Manager) placement(ctx context.Context) (*admin.Placement, error) {
	shardMap := mgr.table().Map
	if shardMap == nil {
		return nil, errNoMap
	}
	reports := mgr.planner.reports(ctx, peers.LiveMembers(mgr.c))
	d := &admin.Placement{Epoch: shardMap.Epoch, Replicas: shardMap.Replicas}
	for i := range shardMap.Shards {
		space := shardMap.Space(i + 1)
		if space == nil {
			continue
		}
		sh := admin.ShardPlacement{Shard: i + 1, Keyspace: space.Prefix, Home: shardMap.Shards[i].Home}
		sh.NoRoom = lacksRoom(shardMap, i+1, reports)
		if server, ok := shardMap.Server(i + 1); ok {
			sh.Server = server.Addr
		}
		for n, s := range shardMap.Shards[i].All() {
			r, answers := reports[s.ID]
			h := r.of(i+1, s)
			h.Leaves = n >= len(shardMap.Shards[i].Assignments)
			if h.Leaves && h.State == placement.Absent {
				continue
			}
			rep := admin.Replica{Controller: s.Name, State: h.state(), Items: h.Items, Bytes: h.size()}
			if !answers {
				rep.State = admin.Unreachable
			}
			sh.Replicas = append(sh.Replicas, rep)
			sh.Items, sh.Bytes = max(sh.Items, h.Items), max(sh.Bytes, h.size())
			if h.Leads {
				sh.Leader = s.Name
			}
		}
		d.Shards = append(d.Shards, sh)
	}
	for _, m := range mgr.c.Members() {
		r, answers := reports[m.ID]
		if !answers && shardMap.Held(m.Name) == 0 {
			continue
		}
		c := admin.ControllerLoad{Controller: m.Name, Zone: r.Zone, Replicas: len(r.Replicas), Commands: r.Commands, Forwarded: r.Forwarded}
		for _, h := range r.Replicas {
			c.Bytes += h.size()
			if h.Leads {
				c.Leads++
			}
		}
		d.Controllers = append(d.Controllers, c)
	}
	d.Keyspaces = describeKeyspaces(shardMap, reports)
	return d, nil
}
