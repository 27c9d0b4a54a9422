package rollout

import (
	"cmp"
	"fmt"
	"slices"
)

// maxVoters is the size of a Raft group above which members stay learners.
const maxVoters = 7

// unhealthy returns why the cluster cannot spare a controller now, or "".
func (s *State) unhealthy() string { return cmp.Or(s.missingMember(""), s.missingReplica("")) }

// missingMember returns "" if all pods see each other as full members, and otherwise the reason. It ignores the pod
// named except.
func (s *State) missingMember(except string) string {
	pods := slices.DeleteFunc(slices.Clone(s.Pods), func(p Pod) bool { return p.Name == except })
	for _, p := range pods {
		// Do not wait for an outdated pod: replacing it may be what unblocks the backfill.
		mayUnblock := p.View.Fill.Blocked && p.Outdated
		switch {
		case p.Problem != "":
			return fmt.Sprintf("waiting for %s: %s", p.Name, p.Problem)
		case p.View.Fill.Waits != "" && !mayUnblock:
			return fmt.Sprintf("waiting for the backfill of %s: %s", p.Name, p.View.Fill.Waits)
		case p.View.Cluster != pods[0].View.Cluster:
			return fmt.Sprintf("%s and %s belong to different clusters", pods[0].Name, p.Name)
		}
	}
	for _, p := range pods {
		voters := 0
		for _, peer := range pods {
			m := p.View.member(peer.Name)
			if m.State != "ready" || m.Role == "outside" || m.Role == "unknown" {
				return fmt.Sprintf("waiting for %s: %s reports it as %s, %s", peer.Name, p.Name, m.State, m.Role)
			}
			if m.votes() {
				voters++
			}
		}
		if want := min(len(s.Pods), maxVoters) - (len(s.Pods) - len(pods)); p.View.Ordered.Role != "" && voters < want {
			return fmt.Sprintf("waiting for voters: %s reports %d of %d", p.Name, voters, want)
		}
		for _, m := range p.View.Members {
			if m.votes() && m.State != "ready" && podOf(m.Name) != except {
				return fmt.Sprintf("%s is a voter without a pod: raise controllers to bring it back", m.Name)
			}
		}
	}
	return ""
}

// missingReplica returns "" if no shard moves and all copies serve. Copies on the pod except need not
// serve, if their shards have others.
func (s *State) missingReplica(except string) string {
	if s.Layout == nil {
		return "waiting for the map of shards"
	}
	for _, shard := range s.Layout.Shards {
		serving := 0
		for _, r := range shard.Replicas {
			if podOf(r.Controller) == except {
				continue
			}
			if r.State != "serving" {
				return fmt.Sprintf("waiting for shard %d: its copy on %s is %s", shard.Shard, podOf(r.Controller), r.State)
			}
			serving++
		}
		// Controllers count a member that has left for as long as their setting expect does.
		if want := min(shard.Wanted, len(s.Pods)); serving == 0 || (except == "" && serving != want) {
			return fmt.Sprintf("waiting for shard %d: it has %d copies instead of %d", shard.Shard, serving, want)
		}
	}
	return ""
}

// unbalanced returns "" if every controller has its share. Shares differ between zones, and by one
// copy for each keyspace.
func (s *State) unbalanced() string {
	for _, a := range s.Layout.Controllers {
		if slices.ContainsFunc(s.Layout.Controllers, func(b Holder) bool { return a.Zone == b.Zone && b.Replicas > a.Replicas+len(s.Layout.Keyspaces.All) }) {
			return fmt.Sprintf("waiting for shards to move to %s", podOf(a.Controller))
		}
	}
	return ""
}

// spares reports whether all other pods are healthy, and have all data.
func (s *State) spares(p Pod) bool {
	return len(s.Pods) > 1 && s.missingMember(p.Name) == "" && s.missingReplica(p.Name) == ""
}

// outside reports whether p has left the cluster or never joined it, so that its volume is of no use.
func (s *State) outside(p Pod) bool {
	if p.Running && !p.Left {
		return false
	}
	rest := *s
	rest.Pods = slices.DeleteFunc(slices.Clone(s.Pods), func(q Pod) bool { return q.Name == p.Name })
	counted := slices.ContainsFunc(rest.Pods, func(q Pod) bool {
		m := q.View.member(p.Name)
		return m.State != "left" && m.Role != "outside"
	})
	outside := p.Left || !counted
	return len(rest.Pods) > 0 && outside && rest.unhealthy() == ""
}
