package describe

import (
	"cmp"
	"slices"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/internal/report/status"
)

// members describes those that membership gossip lists, and those that only the roster or the Raft group still counts.
func (e *engines) members(listed []members.Member) (all []status.Member) {
	for _, m := range listed {
		all = append(all, e.member(m))
	}
	if e.raft == nil {
		return e.withAbsent(all)
	}
	for _, m := range e.raft.Members {
		if !slices.ContainsFunc(all, func(known status.Member) bool { return known.Name == m.Name }) {
			all = append(all, status.Member{Name: m.Name, State: status.Failed, Role: roleOf(m, e.raft), Lag: lagOf(m, e.raft)})
		}
	}
	return all
}

func (e *engines) member(m members.Member) status.Member {
	info := status.Member{Name: m.Name, State: stateOf(m), Listen: m.Listen, ListenAlso: m.ListenAlso, Admin: m.Admin, Version: m.Release, Protocol: m.Protocol}
	info.Stalled = info.State == status.Failed && m.DiskSlow
	if e.gossip != nil {
		info.Comparison = e.comparison(m)
	}
	if e.raft == nil {
		info.Role, info.Lag = info.Copy, info.Lacks
		return info
	}
	info.Role = status.Outside
	if i := slices.IndexFunc(e.raft.Members, func(of consistency.MemberStatus) bool { return of.ID == m.ID }); i >= 0 {
		info.Role, info.Lag = roleOf(e.raft.Members[i], e.raft), lagOf(e.raft.Members[i], e.raft)
		if m.Left {
			info.State = status.Failed // the member has stopped, but still counts for the quorum
		}
	}
	return info
}

// comparison compares the replicas that a member has of the local shards that gossip.
func (e *engines) comparison(m members.Member) status.Comparison {
	if m.Self {
		return status.Comparison{Copy: status.Self}
	}
	c := status.Comparison{Copy: status.Outside}
	for _, p := range e.gossip.Peers {
		matches := p.ID == m.ID
		if e.raft != nil { // with several shards, each replica has an id of its own
			matches = p.Name == m.Name
		}
		if matches && (p.Alive || c.Copy == status.Outside) {
			p.Alive = m.Alive
			c = compare(p)
		}
	}
	return c
}

// withAbsent adds to the listed members what the roster knows of absent ones.
func (e *engines) withAbsent(all []status.Member) []status.Member {
	listed := make(map[string]bool)
	for i := range all {
		m := &all[i]
		listed[m.Name] = true
		m.Missed = m.State == status.Left && slices.Contains(e.roster.Missed, m.Name)
	}
	add := func(names []string, m status.Member) {
		m.Role, m.Copy = status.Outside, status.Outside
		for _, name := range names {
			if !listed[name] {
				m.Name = name
				all = append(all, m)
			}
		}
	}
	add(e.roster.Unseen, status.Member{State: status.Failed})
	add(e.roster.Missed, status.Member{State: status.Left, Missed: true})
	slices.SortFunc(all, func(a, b status.Member) int { return cmp.Compare(a.Name, b.Name) })
	return all
}

func stateOf(m members.Member) status.MemberState {
	switch {
	case m.Alive && m.Ready:
		return status.Ready
	case m.Alive:
		return status.Alive
	case m.Left:
		return status.Left
	default:
		return status.Failed
	}
}

func roleOf(m consistency.MemberStatus, st *consistency.Status) status.Role {
	switch {
	case m.Name == st.Leader:
		return status.Leader
	case m.Voter:
		return status.Voter
	default:
		return status.Learner
	}
}
