package sharding

import (
	"cmp"
	"maps"

	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/policy"
	"github.com/attunekv/attune/replica/room"
)

// This file describes the local replicas to package room, which sets their limits.

// The copies of a migration arrive faster than borrowers would give way, so room is made for copiesAhead times the source.
const copiesAhead = 1.25

// resource names memory-limit, or the capacity of a backend.
type resource struct {
	kind    room.Kind
	backend string
}

// divide brings the pools up to date with the map, the settings and the offers. mgr.mu is held.
func (mgr *Manager) divide(m *placement.Map) {
	users := make(map[resource][]room.Keyspace)
	from, _ := m.Changing()
	sourceAt := make(map[resource]int) // the index in users of the source of a change, whose shards have lower numbers than the target
	add := func(of resource, space *placement.Space) {
		k := mgr.userOf(of, m, space)
		if i, hasSource := sourceAt[of]; hasSource && dividesWithSource(of, m, space) {
			users[of][i] = mgr.joinPieces(of, m, users[of][i], k)
			return
		}
		if space == from {
			sourceAt[of] = len(users[of])
		}
		users[of] = append(users[of], k)
	}
	for number := 1; number <= len(m.Shards); number++ {
		space := m.Space(number)
		if space == nil || space.First != number {
			continue
		}
		if isTarget := m.Spaces.OfShard(number) == nil; isTarget && !makesRoom(m) {
			continue
		}
		_, held := mgr.openOf(space)
		if len(held) == 0 {
			continue
		}
		add(resource{kind: room.Memory}, space)
		if kind, bounded := held[0].Room.BackendKind(); bounded {
			add(resource{kind, space.Backend}, space)
		}
	}
	maps.DeleteFunc(mgr.pools, func(of resource, _ *room.Pool) bool { return users[of] == nil }) // it would keep closed replicas
	for of, keyspaces := range users {
		r := room.Resource{Kind: of.kind, Size: 1 - mgr.unswept[of.backend]}
		if of.kind == room.Memory {
			r.Size, r.Overdraft = float64(mgr.conf.MemoryLimit), float64(mgr.env.Budget.Copies())
		}
		mgr.pools[of].Set(r, keyspaces)
	}
}

// openOf returns the open replicas of a keyspace. mgr.mu is held.
func (mgr *Manager) openOf(space *placement.Space) (local []*localReplica, set replicaSet) {
	for _, number := range space.Numbers() {
		if rep := mgr.replicas[number]; rep != nil && rep.sh != nil {
			local, set = append(local, rep), append(set, rep.sh.Replica)
		}
	}
	return local, set
}

// userOf describes a keyspace as the user of a resource. mgr.mu is held.
func (mgr *Manager) userOf(of resource, m *placement.Map, space *placement.Space) room.Keyspace {
	mgr.pools[of] = cmp.Or(mgr.pools[of], new(room.Pool))
	local, _ := mgr.openOf(space)
	var accounts []*room.Account
	k := room.Keyspace{Lasting: mgr.conf.EvictionOf(&space.Keyspace) == policy.None}
	memory, limits, share := mgr.memoryShare(m, space), mgr.migration.limitsOf(space), 0.0
	for _, rep := range local {
		member := &room.Holder{Account: &rep.sh.Replica.Room, Pool: mgr.pools[of], Kind: of.kind}
		accounts = append(accounts, member.Account)
		s := room.Shard{Member: member, Share: rep.fraction, Filling: !rep.served()}
		switch of.kind {
		case room.Memory:
			member.Size, s.Share = mgr.conf.MemoryLimit, float64(memory)/float64(len(local))
			member.Granted = mgr.rooms.lowestOffer(rep, m.Shards[rep.number-1].Assignments)
		case room.Disk:
			member.Size = kvadapter.PebbleCapacity(mgr.conf.Backends()[of.backend], s.Share)
		}
		k.Shards = append(k.Shards, s)
		share += s.Share
	}
	switch {
	case of.kind == room.Memory:
		k.Most, k.MaxItem = float64(limits.memory), float64(mgr.conf.MaxItemOf(&space.Keyspace))
		k.Overhead = float64(room.Overhead(memory, accounts))
	case of.kind == room.Servers && limits.share > 0:
		k.Most = limits.share * float64(len(local))
	case len(m.Spaces) == 1 && m.Migration == nil: // the other holders of these shards may have no more room than that
		k.Most = share
	}
	if m.Pieces == nil {
		k.Expected, k.Copy = mgr.expectCopies(of, space, share)
	} else if from, to := m.Changing(); space.First == to.First {
		k.Copy = of.kind == room.Disk && from.Backend == to.Backend // see dividesWithSource
	}
	return k
}

// expectCopies returns [room.Keyspace.Expected] and Copy, which are set for the new shards of a migration. mgr.mu is held.
func (mgr *Manager) expectCopies(of resource, space *placement.Space, share float64) (expected float64, isCopy bool) {
	m := mgr.migration
	if m == nil || m.ctx.Err() != nil || m.merges() || space.First != m.to.First {
		return 0, false
	}
	_, source := mgr.openOf(m.from)
	if of.kind == room.Memory {
		return min(copiesAhead*float64(source.memory()), share), !m.adds()
	}
	if m.from.Backend != of.backend {
		return 0, false
	}
	for _, r := range source {
		expected += copiesAhead * r.Room.UsedShare()
	}
	if m.adds() { // it gets an unknown part of the source
		return min(expected, share), false
	}
	return expected, of.kind == room.Disk
}

// makesRoom reports whether m has a migration whose target takes room from other keyspaces.
func makesRoom(m *placement.Map) bool {
	return m.Migration != nil && m.Migration.Step >= roomStep(m)
}

// nextSpaces returns the keyspaces by which memory is divided. While a migration makes room, the keyspace "" gives up
// the share of a new keyspace, or gets that of a removed one.
func nextSpaces(m *placement.Map) placement.Spaces {
	if makesRoom(m) {
		return m.Migration.Spaces
	}
	return m.Spaces
}

// memoryOf returns a keyspace's share of the memory limit, in bytes.
func memoryOf(c *config.Config, m *placement.Map, space *placement.Space) int64 {
	return c.MemoryLimit / 100 * int64(nextSpaces(m).Table().Share(&space.Keyspace))
}

// memoryShare is memoryOf, without what a keyspace that is being removed still takes of it. mgr.mu is held.
func (mgr *Manager) memoryShare(m *placement.Map, space *placement.Space) int64 {
	share := memoryOf(mgr.conf, m, space)
	if space.Prefix == "" && m.Pieces == nil && len(nextSpaces(m)) < len(m.Spaces) {
		removed := m.Spaces.Of([]byte(m.Migration.Prefix))
		_, set := mgr.openOf(removed)
		share -= min(set.memory(), memoryOf(mgr.conf, m, removed))
	}
	return share
}

// backendShareOf returns the fraction of their backend that all holders of a shard have for it.
func backendShareOf(m *placement.Map, number int) float64 {
	spaces := m.Spaces
	if next := nextSpaces(m); len(next) > len(spaces) { // a new keyspace needs its share for the copies
		spaces = next
	}
	return config.DiskShare(spaces.Table(), &m.Space(number).Keyspace) / float64(m.MostHeld(number))
}
