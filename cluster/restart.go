package cluster

import (
	"context"
	"time"

	"github.com/attunekv/attune/cluster/members"
)

// A new controller under the name of a member does not prove that the member has ended: the member may be cut off, and the
// new controller may have its name by mistake, or as a replacement that its host name now leads to. So the addresses of former
// instances are kept, and compared. Only the operator can rule that out, by [Options.UniqueNames].

// successorTimeout is how long a new instance may take to show that it runs.
const successorTimeout = time.Second

// HasRestarted reports whether there is proof that the process with a replica has ended, and that successor, a live member
// with the same name and another id, runs in its place. It may wait a second for the successor.
func (c *Cluster) HasRestarted(ctx context.Context, replica uint64, successor members.Member) bool {
	if successor.Self {
		return true
	}
	hadReplica := func(id uint64) bool { return HasReplica(id, replica) }
	if !c.hasUniqueName(successor) && !c.members.HasVacated(hadReplica) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, successorTimeout)
	defer cancel()
	return c.Ping(ctx, successor.ID) == nil // gossip may be a rumour of an instance that is older than the replica
}

// hasUniqueName reports whether no other controller can run under the name of a peer. A peer with another Join may come from
// another set of unique names, such as a StatefulSet in another namespace.
func (c *Cluster) hasUniqueName(peer members.Member) bool {
	return c.o.UniqueNames && c.members.JoinOf(peer.Name) == c.joinHash
}
