package group

import (
	"math"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"github.com/attunekv/attune/consistency/ordered/relay"
)

// Every member fills its share of the log memory with the newest entries, for followers that return, or that it may
// lead later. With many shards a share may be smaller than one value, so recent entries may exceed the share. A
// leader keeps even more entries for a follower that responds but lags, as long as other groups leave memory free.
// When no memory is free, the leader makes writes wait for that follower, because a state transfer costs more. But a
// slow minority must not set the pace, so the wait is bounded. After that, the leader drops the entries that the
// follower needs. Only for a state transfer does it keep more, in a temporary file. If that takes nothing, it
// soon gives the transfer up.

const (
	// maxPatience is how long writes wait for a follower at a time. It is well below the usual op-timeout.
	maxPatience = 3 * TickEvery
	// patienceEvery is how long writes must run for each unit of time that they may wait.
	patienceEvery = 3
	// recentFor is the minimum time for which an entry counts as recent. It is longer than an election.
	recentFor = 2 * electionTicks * TickEvery
)

// retention is the state that decides how much log is kept beyond this group's share.
type retention struct {
	waits    bool          // writes wait for a lagging follower: none are decided
	patience time.Duration // how much longer writes may wait
	checked  time.Duration // when patience was last updated
	// grace is how many bytes the log may hold regardless of the budget. A follower that has installed a snapshot
	// needs all entries that were written during the transfer, or it would need one snapshot after another.
	grace int64
	// The entries up to and including index old are not recent. marked was the applied index at the time markedAt.
	old, marked uint64
	markedAt    time.Duration
}

// trimLog drops the entries that exceed the budget, or makes writes wait. It runs in every turn: many
// megabytes may be written between two ticks.
func (c *Core) trimLog() {
	r, store, memory := &c.retention, c.cfg.Store, c.cfg.LogMemory
	r.passTime(c.now, c.st.Applied)
	r.waits = false
	first, _ := store.FirstIndex() // it never fails
	bytes, share, briefly := store.Bytes(), memory.Share(), memory.Briefly()
	if bytes <= briefly {
		r.grace = 0
	}
	if bytes > briefly || (bytes > share && r.old >= first) {
		// Trim to an eighth below the limit, so that the next turns have nothing to do.
		c.dropThrough(max(store.IndexFor(briefly-briefly/8), min(store.IndexFor(share-share/8), r.old)))
	}
	memory.Hold(store.Resident())
}

// dropThrough drops the entries up to and including index. It keeps those that a follower needs, as long as memory or
// patience allows.
func (c *Core) dropThrough(index uint64) {
	r, store, memory := &c.retention, c.cfg.Store, c.cfg.LogMemory
	needed, installing := c.neededAfter()
	pinned, offered := c.offer.pinned()
	transfers := offered || installing
	if c.outgrewTransfer() { // the follower is too slow, and will need another snapshot
		c.offer.withdraw()
		pinned, transfers, r.grace = math.MaxUint64, false, 0
	}
	surplus := min(index, c.st.Applied, pinned)
	store.Compact(min(surplus, needed))
	if transfers {
		r.grace = 2 * store.Bytes()
	}
	crowded := needed < surplus && store.Bytes() > max(memory.Most(), r.grace)
	r.waits = crowded && r.patience > 0
	if crowded && !r.waits {
		store.Compact(surplus)
	}
	for r.grace > 0 && store.Resident() > memory.Most() {
		if !store.Spill(c.cfg.Spill, min(index, c.st.Applied)) {
			break
		}
	}
}

// outgrewTransfer reports whether the log is larger than it may become for a state transfer.
func (c *Core) outgrewTransfer() bool {
	store, file := c.cfg.Store, c.cfg.Spill
	noRoom := store.Resident() > c.cfg.LogMemory.Utmost() && !file.Usable()
	return noRoom || store.Bytes() > file.Limit()
}

// passTime spends or earns patience for the time since the last turn, and lets entries age.
func (r *retention) passTime(now time.Duration, applied uint64) {
	if now-r.markedAt > recentFor {
		r.old, r.marked, r.markedAt = r.marked, applied, now
	}
	elapsed := now - r.checked
	r.checked = now
	if r.waits {
		r.patience -= elapsed
	} else {
		r.patience = min(r.patience+elapsed/patienceEvery, maxPatience)
	}
}

// neededAfter returns the index after which the log must be kept for the followers that respond, and that can still
// continue from the log. installing reports that one of them has yet to install its snapshot. It may be silent while
// it does that, and while it applies the entries that follow.
func (c *Core) neededAfter() (needed uint64, installing bool) {
	needed = math.MaxUint64
	if !c.isLeader() {
		return needed, false
	}
	first, _ := c.cfg.Store.FirstIndex() // it never fails
	maxSilent := relay.UnheardTicks
	if c.retention.grace > 0 {
		maxSilent = 2 * electionTicks
	}
	c.raft.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		has, installs := max(pr.Match, pr.PendingSnapshot), pr.State == tracker.StateSnapshot
		responds := installs || c.router.Silent(id) <= maxSilent
		if id != c.cfg.ID && has+1 >= first && responds {
			needed, installing = min(needed, has), installing || installs
		}
	})
	return needed, installing
}
