package placement

import (
	"cmp"
	"slices"
)

// Moves that only even out the load scatter the replicas: a shard gets to another closed group only by several moves, of which the
// first ones look like a step back. So a cluster with closed groups follows a plan once it has grown by a multiple of its replicas.
// Nothing else begins one, as each move costs a copy, and needs room that a full cache may lack.

// Regrouping is the plan by which replicas move into closed groups. It never changes. A release that does not know it drops it,
// which only leaves the replicas scattered.
type Regrouping struct {
	Version uint64      `json:"version"` // the Map.Version for which it was made
	Groups  []group     `json:"groups"`
	GroupOf map[int]int `json:"group_of"` // an index in Groups, by the number of the shard
}

// regroup begins, follows and ends a plan. It reports whether one is under way, with which no other move for a better distribution
// may interfere.
func (p *planner) regroup() bool {
	plan, wasClosed := p.m.Regrouping, p.m.WasClosed
	switch {
	case plan != nil && !p.isCurrent(plan):
		plan = p.planGroups()
	case plan != nil || !p.hasNewcomer():
	case wasClosed || p.isClosed():
		plan, wasClosed = p.planGroups(), true
	}
	if plan != nil && !p.follow(plan) {
		plan, wasClosed = nil, false
	}
	p.changed = p.changed || plan != p.m.Regrouping || wasClosed != p.m.WasClosed
	p.m.Regrouping, p.m.WasClosed = plan, wasClosed
	return plan != nil
}

// isClosed reports whether each controller that holds a replica is in a closed group.
func (p *planner) isClosed() bool {
	return !slices.ContainsFunc(p.cs, func(c Controller) bool { return p.held[c.Name] > 0 && p.closedGroupOf(c.Name, -1) == nil })
}

// hasNewcomer reports whether a controller that holds nothing is due to get its share.
func (p *planner) hasNewcomer() bool {
	hasSurplus := func(c Controller) bool { return p.held[c.Name] > 1 }
	for _, c := range p.cs {
		if p.held[c.Name] > 0 || !c.AcceptsReplicas || !slices.ContainsFunc(p.cs, hasSurplus) {
			continue
		}
		for _, number := range p.m.Spaces.Numbers() {
			if p.mayTake(&c, &p.m.Shards[number-1]) {
				return true
			}
		}
	}
	return false
}

// stays reports whether c counts for the groups. A new controller does, so that the first of several already gets the right shards.
func (p *planner) stays(c *Controller) bool {
	isJoining := c.Alive && !c.Stopping
	return !c.Replace && (p.held[c.Name] > 0 || isJoining)
}

// groupSize returns the number of replicas that each shard wants, or 0 if these numbers differ, or a shard has a home.
func (p *planner) groupSize() int {
	size := cmp.Or(p.m.Spaces[0].Replicas, p.m.Replicas)
	if slices.ContainsFunc(p.m.Spaces, func(s Space) bool { return s.ClientHashing != nil || p.m.Wanted(s.First) != size }) {
		return 0
	}
	return size
}

// planGroups returns nil if the controllers cannot form closed groups.
func (p *planner) planGroups() *Regrouping {
	var all group
	for _, c := range p.cs {
		if !p.stays(&c) {
			continue
		}
		if !c.Alive { // its zone is unknown
			return nil
		}
		all = append(all, c.Name)
	}
	size := p.groupSize()
	if size < 2 || len(all) <= size || len(all)%size != 0 {
		return nil
	}
	groups := p.formGroups(all, size)
	if groups == nil {
		return nil
	}
	return &Regrouping{Version: p.m.Version, Groups: groups, GroupOf: p.divideShards(groups)}
}

// isCurrent reports whether a plan still fits the keyspaces and the controllers. It outlasts a short absence, and a further
// controller for as long as that is new.
func (p *planner) isCurrent(plan *Regrouping) bool {
	planned := slices.Concat(plan.Groups...)
	hasLeft := func(name string) bool { return p.controller(name) == nil || !p.stays(p.controller(name)) }
	isLeftOut := func(c Controller) bool { return p.stays(&c) && !c.New && !slices.Contains(planned, c.Name) }
	hasSameShards := plan.Version == p.m.Version && len(plan.Groups[0]) == p.groupSize()
	return hasSameShards && !slices.ContainsFunc(planned, hasLeft) && !slices.ContainsFunc(p.cs, isLeftOut)
}

// follow begins the moves of a plan that are possible now. It returns false if the plan is complete, or if waiting would make no
// further move possible, as when controllers lack the room.
func (p *planner) follow(plan *Regrouping) (goesOn bool) {
	isComplete := true
	for _, space := range p.m.Spaces {
		shares := make([]int, len(plan.Groups))
		for _, number := range space.Numbers() {
			shares[plan.GroupOf[number]]++
		}
		for _, number := range space.Numbers() {
			k, sh := plan.GroupOf[number], &p.m.Shards[number-1]
			if plan.Groups[k].holds(sh) < len(plan.Groups[k]) {
				isComplete = false
				p.moveInto(plan.Groups[k], number-1, shares[k])
			}
			goesOn = goesOn || !p.settled(number-1)
		}
	}
	isAwaited := func(name string) bool {
		c := p.controller(name)
		return c.New || !c.Alive || c.Stopping
	}
	return !isComplete && (goesOn || slices.ContainsFunc(slices.Concat(plan.Groups...), isAwaited))
}

// moveInto moves one replica of a shard into its group, if that is possible now. share is the number of shards of its keyspace that
// the group is to hold.
func (p *planner) moveInto(g group, i, share int) {
	sh, space := &p.m.Shards[i], p.m.Space(i+1)
	if !p.settled(i) || slices.ContainsFunc(sh.Assignments, func(s Assignment) bool { return !p.runs(s) }) {
		return
	}
	byLoad := func(a, b string) int { return cmp.Compare(p.m.HeldOf(space, a), p.m.HeldOf(space, b)) }
	for _, name := range slices.SortedStableFunc(slices.Values(g), byLoad) {
		to, from := p.controller(name), -1
		if !to.AcceptsReplicas || p.filling[name] >= maxFilling || !p.mayHoldMore(to, i, share) {
			continue
		}
		for n, s := range sh.Assignments {
			isFuller := from < 0 || byLoad(s.Name, sh.Assignments[from].Name) >= 0 // among equals, the one that should lead moves last
			if !slices.Contains(g, s.Name) && isFuller && p.fits(sh, n, to) {
				from = n
			}
		}
		if from >= 0 {
			p.put(sh, from, to)
			return
		}
	}
}

// mayHoldMore reports whether c may get a replica of a shard. To exchange a replica with a peer, it needs one more than its share
// for a while, which must not cost an item.
func (p *planner) mayHoldMore(c *Controller, i, share int) bool {
	held := p.m.HeldOf(p.m.Space(i+1), c.Name)
	if held != share {
		return held < share
	}
	return c.HasSpare == nil || c.HasSpare(p.m, i+1)
}
