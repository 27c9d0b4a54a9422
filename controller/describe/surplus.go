package describe

import (
	"context"
	"slices"
	"time"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/internal/report/status"
)

// surplusPingTimeout is how long a member may take to show that it runs. attune ready waits twice as long by default.
const surplusPingTimeout = time.Second

// markSurplus sets [status.Member.Surplus] in a summary of this controller, if it may have come in the place of another member of
// its Raft group. After a restart with its data, that is true only of the members in d.replaced.
func (d *Describer) markSurplus(ctx context.Context, s *status.Summary) {
	c := d.Env.Cluster.Load()
	if c == nil || s.Raft == nil || !d.serving() {
		return
	}
	before, expect := d.replaced.Get(d.Env), d.largestExpect(c.Members())
	hasExtraMembers := expect > 1 && len(s.Members) > expect // 1 is the default, and says nothing
	if len(before) == 0 && (d.Restarted || !hasExtraMembers) {
		return
	}
	pinging, cancel := context.WithTimeout(ctx, surplusPingTimeout)
	defer cancel()
	responding := c.RespondingNames(pinging) // gossip needs seconds to notice a crash
	runsWithoutThem := hasExtraMembers && len(responding) >= expect
	var names []string
	for i := range s.Members {
		m := &s.Members[i]
		isCounted := m.Role != status.Outside && m.State != status.Left
		if !isCounted || slices.Contains(responding, m.Name) {
			continue
		}
		wasSurplus := slices.Contains(before, m.Name)
		m.Surplus = runsWithoutThem && (wasSurplus || !d.Restarted)
		if wasSurplus || (m.Surplus && d.joinedBeside(m.Name, expect)) {
			names = append(names, m.Name)
		}
	}
	if ctx.Err() == nil { // otherwise the pings have failed for that reason
		d.replaced.Set(d.Env, names)
	}
}

// joinedBeside reports whether this controller has joined a group that had the member with a name, and its full size already.
func (d *Describer) joinedBeside(name string, expect int) bool {
	group, ok := d.Gate.Table().Root.Group.(interface{ FirstMembers() []string })
	if !ok {
		return false
	}
	found := group.FirstMembers()
	return len(found) > expect && slices.Contains(found, name)
}

// largestExpect returns the size that the cluster should have. While it grows or shrinks, only some members announce its larger size.
func (d *Describer) largestExpect(listed []members.Member) int {
	expect := d.Env.InUse().Expect
	for _, m := range listed {
		if !m.ForGood {
			expect = max(expect, m.Expect)
		}
	}
	return expect
}

// followSurplus keeps d.replaced up to date even if no operator asks. It pings no peer while all members seem to run.
func (d *Describer) followSurplus() {
	c, root := d.Env.Cluster.Load(), d.Gate.Table().Root
	if c == nil || root.Group == nil {
		return
	}
	members := root.Group.Status().Members
	isAbsent := func(m consistency.MemberStatus) bool { return !c.Condition(m.ID).Alive }
	mayReplace := !d.Restarted && len(members) > d.Env.InUse().Expect && slices.ContainsFunc(members, isAbsent)
	if mayReplace || len(d.replaced.Get(d.Env)) > 0 {
		d.markSurplus(d.Env.Ctx, d.summary())
	}
}
