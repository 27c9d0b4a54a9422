package placement

import (
	"cmp"
	"slices"
)

// A closed group is a set of controllers that all hold the same shards, and no others. Few combinations of failures then lose a
// shard, and a multi-get needs one call for each group. This file finds such groups; regroup.go moves the replicas there.

// group has the names of its controllers.
type group []string

// holds returns how many assignments of a shard are in g.
func (g group) holds(sh *Shard) (n int) {
	for _, s := range sh.Assignments {
		if slices.Contains(g, s.Name) {
			n++
		}
	}
	return n
}

// partner returns the best controller for the next replica of a shard that is being bootstrapped, if its first replica is in a closed
// group of the right size. Otherwise it returns nil.
func (p *planner) partner(i int) *Controller {
	sh := &p.m.Shards[i]
	if len(sh.Assignments) == 0 || sh.Home != "" {
		return nil
	}
	g := p.closedGroupOf(sh.Assignments[0].Name, i)
	if len(g) != p.m.Wanted(i+1) {
		return nil
	}
	partner := p.bestOf(sh, -1, func(c *Controller) bool { return c.AcceptsReplicas && slices.Contains(g, c.Name) })
	if partner != nil && !p.inNewZone(sh, -1, partner) && p.inNewZone(sh, -1, p.best(sh, -1)) {
		return nil
	}
	return partner
}

// closedGroupOf returns the closed group of a controller, or nil if it is in none. The shard with the index except does not count.
func (p *planner) closedGroupOf(name string, except int) (g group) {
	for i := range p.m.Shards {
		if sh := &p.m.Shards[i]; i != except && (group{name}).holds(sh) > 0 {
			for _, s := range sh.Assignments {
				g = append(g, s.Name)
			}
			break
		}
	}
	for i := range p.m.Shards {
		sh := &p.m.Shards[i]
		n := g.holds(sh)
		isWhole := n == len(g) && n == len(sh.Assignments)
		if i != except && n > 0 && !isWhole {
			return nil
		}
	}
	return g
}

// formGroups divides controllers, whose number is a multiple of size, into groups that already share as many shards as possible.
// It returns nil if some group would be in fewer zones than a shard can be.
func (p *planner) formGroups(all group, size int) (groups []group) {
	shared := make(map[[2]string]int)
	for i := range p.m.Shards {
		for _, a := range p.m.Shards[i].Assignments {
			for _, b := range p.m.Shards[i].Assignments {
				shared[[2]string{a.Name, b.Name}]++
			}
		}
	}
	left := slices.SortedStableFunc(slices.Values(all), func(a, b string) int { return cmp.Compare(p.held[b], p.held[a]) })
	for len(left) > 0 {
		var g group
		affinity := func(name string) (n int) {
			for _, member := range g {
				n += shared[[2]string{member, name}]
			}
			return n
		}
		for len(g) < size {
			next := slices.MaxFunc(left, func(a, b string) int { return cmp.Compare(affinity(a), affinity(b)) }) // the first of equals
			if len(g) > 0 && affinity(next) == 0 {                                                               // the first one may be of an intact group, so take the one that holds least
				next = left[len(left)-1]
			}
			g, left = append(g, next), slices.DeleteFunc(left, func(name string) bool { return name == next })
		}
		groups = append(groups, g)
	}
	for p.swapForZones(groups) {
	}
	wanted := min(size, p.zonesOf(all))
	if slices.ContainsFunc(groups, func(g group) bool { return p.zonesOf(g) < wanted }) {
		return nil
	}
	return groups
}

// swapForZones exchanges two controllers if their groups are then in more zones, and reports whether it did. It tries the last
// groups first, as these hold least.
func (p *planner) swapForZones(groups []group) bool {
	for i, g := range slices.Backward(groups) {
		for _, h := range slices.Backward(groups[:i]) {
			before := p.zonesOf(g) + p.zonesOf(h)
			for a := range g {
				for b := range h {
					g[a], h[b] = h[b], g[a]
					if p.zonesOf(g)+p.zonesOf(h) > before {
						return true
					}
					g[a], h[b] = h[b], g[a]
				}
			}
		}
	}
	return false
}

// zonesOf counts the zones of some controllers. Those without a zone count as one.
func (p *planner) zonesOf(g group) int {
	zones := make(map[string]bool)
	for _, name := range g {
		zones[p.controller(name).Zone] = true
	}
	return len(zones)
}

// divideShards returns the index of a group for each shard, by number. The groups get the same number of shards, give or take one,
// both of each keyspace and in all. As far as that allows, a shard stays where most of its replicas are.
func (p *planner) divideShards(groups []group) map[int]int {
	groupOf, totals := make(map[int]int), make([]int, len(groups))
	for _, space := range p.m.Spaces {
		room := p.sharesOf(&space, groups, totals)
		for inPlace := len(groups[0]); inPlace >= 0; inPlace-- {
			for _, number := range space.Numbers() {
				for k, g := range groups {
					if _, isPlaced := groupOf[number]; !isPlaced && room[k] > 0 && g.holds(&p.m.Shards[number-1]) == inPlace {
						groupOf[number] = k
						room[k]--
						totals[k]++
					}
				}
			}
		}
	}
	return groupOf
}

// sharesOf returns how many shards of a keyspace each group gets. totals counts the shards that the groups have got so far.
func (p *planner) sharesOf(space *Space, groups []group, totals []int) []int {
	shares, held, order := make([]int, len(groups)), make([]int, len(groups)), make([]int, len(groups))
	for k, g := range groups {
		shares[k], order[k] = space.ShardCount()/len(groups), k
		for _, name := range g {
			held[k] += p.m.HeldOf(space, name)
		}
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Or(totals[a]-totals[b], held[b]-held[a]) })
	for _, k := range order[:space.ShardCount()%len(groups)] {
		shares[k]++
	}
	return shares
}
