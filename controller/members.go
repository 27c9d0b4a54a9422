package controller

import (
	"cmp"
	"encoding/binary"
	"hash/fnv"
	"net"
	"slices"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/controller/session"
	"github.com/attunekv/attune/protocol"
)

// A proxy learns the other controllers from one of them: see docs/design/proxy.md.

// portID returns [protocol.Announcement.ID]. It is 0 if clusterHash is, as this controller then belongs to no cluster.
func (n *Node) portID(clusterHash, portHash uint64) uint64 {
	if clusterHash == 0 {
		return 0
	}
	h := fnv.New64a()
	h.Write(binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, clusterHash), portHash))
	if n.env.Config.Level == consistency.Sequential { // it may share a cluster with linearizable controllers, but serves old values
		h.Write([]byte{1})
	}
	return max(1, h.Sum64())
}

// named returns the addresses of all members that have not left for good, and a hash of them. The caller must not change the list.
// Unlike the list for clients, it does not change when a controller fails or restarts.
func (d *discovery) named(c *cluster.Cluster) (all serverList, version uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.updateLocked(c.Members())
	return d.known, d.knownHash
}

// namedMembers is discovery.named, with a version that also changes with the level.
func (n *Node) namedMembers(c *cluster.Cluster) (all serverList, version uint64, isLinearizable bool) {
	all, version = n.discovery.named(c)
	isWeaker := func(k keyspace.Keyspace) bool { return k.Level != consistency.Linearizable.String() }
	if slices.ContainsFunc(n.shards.Keyspaces(), isWeaker) {
		return all, max(1, ^version), false
	}
	return all, version, true
}

// listMembers answers [protocol.MembersCommand].
func (n *Node) listMembers(r session.Inspection) {
	c := n.env.Cluster.Load()
	if c == nil || !r.IsStream() {
		r.RespondText("ERROR")
		return
	}
	all, version, isLinearizable := n.namedMembers(c)
	list := protocol.MemberList{ID: n.portID(c.Hash(), r.PortHash()), Version: version, Linearizable: isLinearizable}
	_, secure := r.Client()
	for _, s := range all.of(portKind{secure: secure, scope: r.PortScope()}) {
		m := protocol.Member{Address: net.JoinHostPort(s.Host, s.Port), IP: cmp.Or(s.IP, s.Host)}
		if m.Check() == nil && len(list.Members) < protocol.MaxMembers {
			list.Members = append(list.Members, m)
		}
	}
	r.RespondText(list.Line())
}
