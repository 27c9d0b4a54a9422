package admin

import (
	"fmt"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/admin/web"
)

// engine returns the engine of the first shard; nil before there is one.
func (a *Server) engine() consistency.Engine {
	if shards := a.c.Shards(); shards != nil {
		return shards[0].Engine
	}
	return nil
}

// group returns the engine if its level needs a quorum.
func (a *Server) group() (consistency.Group, bool) {
	g, ok := a.engine().(consistency.Group)
	return g, ok
}

// gossiping returns the engine if it is in a cluster whose replicas converge.
func (a *Server) gossiping() (consistency.Gossiping, bool) {
	g, ok := a.engine().(consistency.Gossiping)
	return g, ok
}

// repairs returns the status of the write-behind queue and of repairs, if the backend is outside
// this process and there are peers.
func (a *Server) repairs() (st consistency.RepairStatus, ok bool) {
	for _, sh := range a.c.Shards() {
		if r, repairs := sh.Engine.(consistency.Repairing); repairs && sh.remote() {
			st.Add(r.Repairs())
			ok = true
		}
	}
	return st, ok
}

// members lists the members, with their status by membership and by the engine.
func (a *Server) members() []web.Member {
	c := a.c.Cluster()
	if c == nil {
		return nil
	}
	if s, ok := a.gossiping(); ok {
		return gossipMembers(c, s.Status())
	}
	var st consistency.Status
	none := "" // the role of a non-member of the group; before there is an engine, roles are unknown
	if g, ok := a.group(); ok {
		st, none = g.Status(), "outside"
	}
	byID := make(map[uint64]consistency.MemberStatus, len(st.Members))
	for _, m := range st.Members {
		byID[m.ID] = m
	}
	var all []web.Member
	seen := make(map[string]bool)
	for _, m := range c.Members() {
		info := web.Member{Name: m.Name, State: stateOf(m), Role: none, Listen: m.Listen, ListenAlso: m.ListenAlso, Admin: m.Admin, Version: m.Release}
		if s, ok := byID[m.ID]; ok {
			info.Role, info.Lag = roleOf(s, &st), lagOf(s, &st)
			if m.Left {
				info.State = stateFailed // the member has stopped, but still counts for the quorum
			}
		}
		seen[m.Name] = true
		all = append(all, info)
	}
	for _, m := range st.Members {
		if !seen[m.Name] {
			seen[m.Name] = true
			all = append(all, web.Member{Name: m.Name, State: stateFailed, Role: roleOf(m, &st), Lag: lagOf(m, &st)})
		}
	}
	return all
}

// The states of a member.
const (
	stateReady  = "ready"
	stateAlive  = "alive" // alive, but does not serve its level
	stateFailed = "failed"
	stateLeft   = "left" // stopped gracefully
)

func stateOf(m cluster.Member) string {
	switch {
	case m.Alive && m.Ready:
		return stateReady
	case m.Alive:
		return stateAlive
	case m.Left:
		return stateLeft
	default:
		return stateFailed
	}
}

// gossipMembers lists the members at causal and eventual. The role of a member says how its replica compares with the
// local one: it is "equal" if both have the same data according to the member's last digest. While there are writes,
// replicas differ briefly. Lag counts the changes that this controller has and the member lacks.
func gossipMembers(c *cluster.Cluster, st consistency.GossipStatus) []web.Member {
	byID := make(map[uint64]consistency.PeerStatus, len(st.Peers))
	for _, p := range st.Peers {
		byID[p.ID] = p
	}
	var all []web.Member
	for _, m := range c.Members() {
		info := web.Member{Name: m.Name, State: stateOf(m), Listen: m.Listen, ListenAlso: m.ListenAlso, Admin: m.Admin, Version: m.Release}
		p, known := byID[m.ID]
		switch {
		case m.Self:
			info.Role = "self"
		case !known:
			info.Role = "outside"
		case !m.Alive || p.Heard < 0:
			info.Role = "unknown"
		case p.Equal:
			info.Role = "equal"
		default:
			info.Role = "differs"
		}
		if known && p.Heard >= 0 {
			info.Lag, info.Behind, info.Offset = fmt.Sprint(p.Lag), fmt.Sprint(p.Behind), p.Offset.String()
		}
		all = append(all, info)
	}
	return all
}

func roleOf(m consistency.MemberStatus, st *consistency.Status) string {
	switch {
	case m.Name == st.Leader:
		return "leader"
	case m.Voter:
		return "voter"
	default:
		return "learner"
	}
}

// lagOf returns how many log entries a member lacks, which only the leader knows.
func lagOf(m consistency.MemberStatus, st *consistency.Status) string {
	if st.Role != "leader" {
		return ""
	}
	return fmt.Sprint(max(int64(st.Last)-int64(m.Match), 0))
}
