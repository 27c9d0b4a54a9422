package describe

import (
	"fmt"
	"slices"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/gossip/roster"
	"github.com/attunekv/attune/controller/sharding"
	"github.com/attunekv/attune/internal/report/status"
)

// engines sums up the engines of the local shards, each of which is asked once.
type engines struct {
	raft      *consistency.Status       // of the first group, with the counters of all; nil if there is none
	gossip    *consistency.GossipStatus // nil if no shard gossips with peers
	lag       status.Lag
	lags      map[string]int64 // see [status.Raft.Lags]
	farBehind []string         // see [status.Raft.FarBehind]
	differing map[string]bool  // the names of the live peers that differ in some shard
	roster    roster.View      // of a cluster whose only shard gossips; else empty
}

func newEngines() *engines {
	return &engines{
		lag:  status.Lag{Behind: status.None, Ahead: status.None, Differing: status.None},
		lags: make(map[string]int64), differing: make(map[string]bool),
	}
}

func enginesOf(local *sharding.Local) *engines {
	e := newEngines()
	for _, sh := range local.All() {
		if sh.Group != nil {
			e.addGroup(sh.Group.Status(), sh != local.Meta)
		} else if g, ok := sh.Gossiping(); ok {
			e.addGossip(g.Status())
			if local.Meta == nil {
				e.roster = *g.Roster()
			}
		}
	}
	if e.raft != nil {
		e.raft.Add(local.Past.Raft)
		e.raft.Terms += local.Past.Raft.Terms
	}
	if e.gossip != nil {
		e.gossip.Add(local.Past.Gossip)
	}
	return e
}

// raise makes a figure known, and at least n.
func raise(f *status.Figure, n int64) { *f = max(*f, status.Figure(n), 0) }

// addGroup adds a Raft group. hasKeys is false for the metadata group.
func (e *engines) addGroup(st consistency.Status, hasKeys bool) {
	if e.raft == nil {
		e.raft = &st
	} else {
		e.raft.Add(st)
	}
	if hasKeys {
		raise(&e.lag.Behind, int64(st.Commit)-int64(st.Applied))
	}
	for _, m := range st.Members {
		lag := lagOf(m, &st)
		if !lag.Known {
			continue
		}
		if m.FarBehind && !slices.Contains(e.farBehind, m.Name) {
			e.farBehind = append(e.farBehind, m.Name)
		}
		e.lags[m.Name] = max(e.lags[m.Name], int64(lag.N))
		if hasKeys {
			raise(&e.lag.Ahead, int64(lag.N))
		}
	}
}

// lagOf returns how many log entries a member lacks, which only the leader knows.
func lagOf(m consistency.MemberStatus, st *consistency.Status) status.Count {
	if st.Role != "leader" {
		return status.Count{}
	}
	return status.CountOf(st.Last - min(m.Match, st.Last))
}

func (e *engines) addGossip(st consistency.GossipStatus) {
	var behind, ahead uint64
	for _, p := range st.Peers {
		c := compare(p)
		behind, ahead = max(behind, c.Ahead.N), max(ahead, c.Lacks.N)
		if c.Copy == status.Differs {
			e.differing[p.Name] = true
		}
	}
	raise(&e.lag.Behind, int64(behind))
	raise(&e.lag.Ahead, int64(ahead))
	raise(&e.lag.Differing, int64(len(e.differing)))
	if e.gossip == nil {
		e.gossip = &st
	} else {
		e.gossip.Add(st)
	}
}

func compare(p consistency.PeerStatus) status.Comparison {
	if p.Heard < 0 { // no digest yet
		return status.Comparison{Copy: status.Unknown}
	}
	c := status.Comparison{Copy: status.Differs, Lacks: status.CountOf(p.Lag), Ahead: status.CountOf(p.Behind), Clock: status.SpanOf(p.Offset)}
	if !p.Alive {
		c.Copy = status.Unknown
	} else if p.Equal {
		c.Copy = status.Equal
	}
	return c
}

func (e *engines) raftStatus() *status.Raft {
	st := e.raft
	if st == nil {
		return nil
	}
	return &status.Raft{
		Role: st.Role, Leader: st.Leader, Term: st.Term, Commit: st.Commit, Applied: st.Applied, Last: st.Last, Voters: st.Voters,
		Changes: st.Terms, Leaderless: status.MillisOf(st.Leaderless), Lags: e.lags, FarBehind: e.farBehind,
		LogBytes: st.LogBytes, Pending: st.Pending, Completed: st.Completed, Proposals: st.Proposals, Records: st.Records,
		Forwards: st.Forwards, Rounds: st.Rounds, Unanchored: st.Unanchored, Refused: st.Refused,
		ReceiptBytes: st.ReceiptBytes, Replayed: st.Replayed,
	}
}

func (e *engines) gossipStatus(maxSkew time.Duration) *status.Gossip {
	st := e.gossip
	if st == nil {
		return nil
	}
	g := &status.Gossip{
		Skew: status.MillisOf(st.Skew), MaxSkew: status.MillisOf(maxSkew), Changes: st.Seq, FarBehind: st.FarBehind,
		RingBytes: st.RingBytes, Held: st.Held, HeldBytes: st.HeldBytes, Waiting: st.Waiting, Received: st.Received, Applied: st.Applied,
		Duplicates: st.Duplicates, HeldBack: st.HeldBack, Overflowed: st.Overflowed, TooFar: st.TooFar, Resent: st.Resent,
		Reconciles: st.Reconciles, Differing: st.Differing, Repaired: st.Repaired, ReconcileIn: st.ReconcileIn, ReconcileOut: st.ReconcileOut,
		Tombstones: st.Tombstones, Collected: st.Collected, Waits: st.Waits, Collections: st.Collections, Forgotten: st.Forgotten,
		Expelled: st.Expelled, Forwarded: st.Forwarded, Served: st.Served, Refused: st.Refused, Unknown: st.Unknown,
	}
	if e.raft == nil {
		g.Origin = fmt.Sprintf("%016x", st.ID)
	}
	for _, alive := range []bool{true, false} {
		for _, p := range st.Peers {
			if p.Alive == alive {
				g.Peers = append(g.Peers, status.Peer{Name: p.Name, Alive: alive, Comparison: compare(p)})
			}
		}
	}
	return g
}

// repairsOf sums up the shards with an external backend. For a controller that is alone it reports only requests that
// keep failing, and else returns nil.
func repairsOf(local *sharding.Local) *status.Repairs {
	st, hasPeers := local.Past.Repairs, local.Meta != nil
	for _, sh := range local.Shards {
		if r, ok := sh.Engine.(consistency.Repairing); ok && sh.Remote {
			st.Add(r.Repairs())
			hasPeers = true
		}
	}
	if !hasPeers {
		for _, sh := range local.Shards {
			if why := sh.Replica.Missing.Outlook().Failing; why != nil {
				return &status.Repairs{Blocked: why.Error()}
			}
		}
		return nil
	}
	return &status.Repairs{
		Waiting: st.Waiting, Behind: st.Behind, NotTaken: st.Lost, Asked: st.Asked, Repaired: st.Found, Evicted: st.Evicted,
		FillFrom: st.Fill.From, Looked: st.Fill.Looked, Of: st.Fill.Of, Lacking: st.Fill.Lacking, Filled: st.Fill.Fetched,
		Passes: st.Fill.Passes, Blocked: st.Fill.Blocked, Unlisted: st.Fill.NoStats,
	}
}
