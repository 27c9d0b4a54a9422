package room

import (
	"cmp"
	"slices"
)

// reserves is the fraction of each kind of resource that is not lent while shares are unused. Their owners grow into it
// while the borrowers evict. On a disk it also holds the logs and the memtables of idle shards.
var reserves = [...]float64{Memory: MemoryReserve, Servers: 1.0 / 32, Disk: 1.0 / 4}

const (
	// MemoryReserve is the fraction of Memory that is not lent.
	MemoryReserve = 1.0 / 16
	// lastingReserve is that fraction for lasting keyspaces, whose writes fail when it is used up.
	lastingReserve = 1.0 / 8
	// Servers evict any item when they are full, so a lasting keyspace gets room for lastingAhead times its size.
	lastingAhead = 1.125
	// A shard that exceeds its limit by the factor tolerance fails to evict.
	tolerance = 1 + 1.0/32
	// Favored shards may together exceed their shares by favoredMargin of their keyspace, and take up to mostYielded of the others' shares.
	favoredMargin, mostYielded = 1.0 / 16, 3.0 / 4
	// least is the lowest limit, as 0 means none.
	least = 1e-9
)

// claim is a keyspace or a shard during a division.
type claim struct {
	share, used float64
	demand      float64 // the room that others cannot have unless limit is lower
	limit, part float64
	last        Usage    // of a shard
	keyspace    Keyspace // of a keyspace, like shards
	shards      []*claim
}

func totals(claims []*claim) (shares, used, demand float64) {
	for _, c := range claims {
		shares += c.share
		used += c.used
		demand += c.demand
	}
	return shares, used, demand
}

// claimOf reads the usage of a keyspace.
func claimOf(k Keyspace) *claim {
	c := &claim{keyspace: k, used: k.Overhead}
	for _, s := range k.Shards {
		u := s.Usage()
		c.shards = append(c.shards, &claim{share: s.Share, used: u.Used, last: u})
		c.share += s.Share
		c.used += u.Used
	}
	c.demand = max(c.used, k.Expected)
	return c
}

// divide gives each shard its Grant.
func (r Resource) divide(keyspaces []Keyspace) {
	var all, lasting, evicting, copies []*claim
	for _, k := range keyspaces {
		c := claimOf(k)
		c.limit, c.part = c.share, c.share
		all = append(all, c)
		switch {
		case k.Copy:
			copies = append(copies, c)
			if !k.Lasting {
				c.limit, c.part = r.Size, max(c.share, c.used)
			}
		case k.Lasting:
			lasting = append(lasting, c)
		default:
			evicting = append(evicting, c)
		}
	}
	shares, used, _ := totals(all)
	// Clients can fill memory or a disk faster than borrowers evict, so there a lasting keyspace lends nothing.
	taken, _, _ := totals(lasting)
	parts, freeForLasting := taken, r.Size
	if r.Kind == Servers {
		freeForLasting = r.freeForLasting(lasting, evicting)
		taken, parts = lendToLasting(lasting, evicting)
	}
	copied, _, forCopies := totals(copies)
	if r.Kind == Memory { // a disk may exceed its size during a migration
		taken += forCopies
	}
	lend(evicting, r.Size-taken, reserves[r.Kind]*r.Size)
	apportion(evicting, max(r.Size-parts, shares-copied-parts, least))
	for _, c := range all {
		if c.keyspace.Lasting {
			r.divideKeyspace(c, freeForLasting)
		} else {
			r.divideKeyspace(c, r.Size+r.Overdraft-used)
		}
	}
}

// lend sets the limit of each claim, which is at least its share. Each may take all free room but the reserve. If there is
// none, those that are furthest above their shares must shrink.
func lend(claims []*claim, room, reserve float64) {
	for _, c := range claims {
		reserved := min(c.used+reserve/float64(max(len(claims)-1, 1)), c.share)
		c.demand = max(c.demand, c.used, reserved)
	}
	shares, _, demand := totals(claims)
	byFullness := func(a, b *claim) int { return cmp.Compare(a.demand/a.share, b.demand/b.share) }
	rest, level := room, 0.0 // level is the multiple of its share that the fullest claim gets
	for _, c := range slices.SortedFunc(slices.Values(claims), byFullness) {
		level = rest / shares
		if c.demand >= level*c.share {
			break
		}
		rest -= c.demand
		shares -= c.share
	}
	for _, c := range claims {
		c.limit = max(c.share, min(level*c.share, room), c.demand+room-demand)
	}
}

// apportion sets parts that add up to room: the size of each claim, and its share of the rest.
func apportion(claims []*claim, room float64) {
	shares, used, _ := totals(claims)
	for _, c := range claims {
		c.part = c.used + (room-used)*c.share/shares
		if used > room {
			c.part = room * c.used / used
		}
	}
}

// lendToLasting lets the lasting keyspaces take half of the others' shares of cache servers. It returns the room that they
// need now, and the sum of their parts.
func lendToLasting(lasting, evicting []*claim) (taken, parts float64) {
	shares, _, _ := totals(lasting)
	others, _, _ := totals(evicting)
	for _, c := range lasting {
		c.limit = c.share * (1 + others/2/shares)
		c.part = min(max(c.share, lastingAhead*c.used), c.limit)
		reserved := min(c.used+lastingReserve*c.share/shares, c.share)
		taken += max(lastingAhead*c.used, reserved, c.demand)
		parts += c.part
	}
	for _, c := range evicting {
		c.share *= 1 - (parts-shares)/others
	}
	return taken, parts
}

// freeForLasting returns by how much a lasting shard may grow on cache servers. It gets no room that stays occupied, as it
// does while a borrower lacks the quorum to evict: the servers would evict its oldest items.
func (r Resource) freeForLasting(lasting, evicting []*claim) float64 {
	_, used, _ := totals(lasting)
	shares, _, _ := totals(evicting)
	occupied, failsToEvict := 0.0, false
	for _, c := range evicting {
		for _, s := range c.shards {
			occupied += s.last.Occupied
			failsToEvict = failsToEvict || s.used > tolerance*s.last.Limit
		}
	}
	borrows := shares+reserves[Servers] < occupied && occupied <= 1 // more cannot really be in the servers
	switch {
	case !borrows:
		return r.Size - used
	case failsToEvict:
		return r.Size - used - occupied
	}
	return max(r.Size-used-occupied, lastingReserve) // the borrowers are about to free the reserve again
}

// divideKeyspace divides the limit of a keyspace among its shards. free is by how much the resource lets them grow.
func (r Resource) divideKeyspace(c *claim, free float64) {
	k := &c.keyspace
	room := lesser(max(c.limit-k.Overhead, least), k.Most)
	shares, used, _ := totals(c.shards)
	for _, s := range c.shards {
		s.share *= room / shares
		s.limit, s.part = s.share, c.part*s.share/room
		if r.Kind == Memory { // lasting shards lend each other only memory: holders exchange no other free room
			s.limit = room
		}
	}
	forItem := min(2*k.MaxItem, room) // space for the largest item alongside others
	switch {
	case k.Lasting:
	case slices.ContainsFunc(k.Shards, func(s Shard) bool { return s.Favored }):
		lendToFavored(c, room, forItem)
		apportion(c.shards, c.part)
	default:
		lend(c.shards, room, reserves[r.Kind]*room)
		if c.shards[0].limit < forItem {
			shrinkFullest(c.shards, forItem, room*(1-reserves[r.Kind]))
		}
		apportion(c.shards, c.part)
	}
	left := min(free, room-used)
	if !k.Lasting { // its borrowers will evict the overdraft
		left = min(free, room-used+r.Overdraft)
	}
	for i, s := range c.shards {
		g := Grant{Limit: s.limit, Most: max(s.limit, forItem), Part: s.part, Full: used / room}
		g.Share = s.share * min((c.share-k.Overhead)/room, 1)
		switch {
		case r.Kind != Memory && k.Lasting:
			g.Limit = min(g.Limit, max(s.used+free, least))
		case r.Kind != Memory || k.Shards[i].Filling:
		case left >= 0: // memory must not run out while a borrower lacks the quorum to evict
			g.Limit = min(g.Limit, s.used+left)
		case s.last.Frozen: // a limit that followed the usage would fall with every eviction
			g.Limit, g.Frozen = min(g.Limit, s.last.Limit), true
		default:
			g.Limit, g.Frozen = min(g.Limit, lesser(s.used, s.last.Limit)), true
		}
		k.Shards[i].Grant(g)
	}
}

// lendToFavored is lend for the shards of a keyspace of which some are favored. The limits of these include their margin, and are at
// least forItem. The other shards yield only as much of their shares as is taken, so no room is reserved.
func lendToFavored(c *claim, room, forItem float64) {
	var favored, others []*claim
	for i, s := range c.shards {
		if c.keyspace.Shards[i].Favored {
			favored = append(favored, s)
		} else {
			others = append(others, s)
		}
	}
	yielding, _, _ := totals(others)
	margin := min(favoredMargin*room, mostYielded*yielding) / float64(len(favored))
	ceilings, taken := make([]float64, len(favored)), 0.0
	for i, s := range favored {
		ceilings[i] = max(s.share+margin, forItem)
		extra := max(min(s.used, ceilings[i])-s.share, 0)
		s.share += extra
		taken += extra
	}
	for _, s := range others {
		s.share *= 1 - min(taken/yielding, mostYielded)
	}
	lend(c.shards, room, 0)
	for i, s := range favored {
		s.limit = max(s.limit, ceilings[i])
	}
}

// lesser returns the lesser of two limits, of which the second may be 0 for none.
func lesser[T int64 | float64](limit, other T) T { return min(limit, cmp.Or(other, limit)) }

// shrinkFullest gives shards a limit, and lowers it for some until all fit into room. It is for items that may be larger
// than a share, as lend would evict all of these at once. Keys are spread evenly, so the shards with the most items have
// the oldest items. Hash tags and client-hashing may spread them unevenly, so no shard gives up more of its share than the
// largest item needs.
func shrinkFullest(shards []*claim, limit, room float64) {
	excess, largest := -room, 0.0
	for _, s := range shards {
		s.limit = limit
		excess += min(s.used, limit)
		largest = max(largest, s.last.Largest)
	}
	share := room / float64(len(shards))
	kept := share - largest
	byItems := func(a, b *claim) int { return cmp.Compare(b.last.Items, a.last.Items) }
	for _, s := range slices.SortedStableFunc(slices.Values(shards), byItems) {
		if excess <= 0 || s.last.Items == 0 {
			return
		}
		size := min(s.used, limit)
		if size <= kept {
			continue
		}
		// A quarter of a shard that has just got a large item may be more than all of its older items.
		cut := min(excess, size/4, share/4, size-kept)
		s.limit = size - cut
		excess -= max(cut, size/float64(s.last.Items)) // the shard evicts at least one item
	}
}
