package collect

import (
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/internal/report/loss"
)

// A horizon makes absent members drop the older items that only they have. So a minority agrees on none, however old:
// the majority may have had nothing to collect, and then any horizon is newer than its own.
//
// The memory of a minority must stay bounded all the same. If its tombstones are too many, each member sheds them: it
// drops them without moving the horizon. Its peers lose nothing by that, but they may bring back the deleted items
// whose values are newer than the horizon.

// presence is what a member knows of how much of the cluster it reaches.
type presence struct {
	majority     bool          // the live members may agree on a horizon
	lastMajority time.Duration // when they last could
	lastComplete time.Duration // when all members were last alive
	lastAgreed   time.Duration // when it last knew of an agreement that left out all unlisted members
	shed         bool          // this member has shed tombstones since lastMajority
}

// unlisted returns how many members the table of peers lacks.
func (c *Collector) unlisted() int { return max(c.Size-len(c.peers.Order), 0) }

// ListsAll reports whether the table of peers has all members, also those that have stopped with their data.
func (c *Collector) ListsAll() bool { return c.unlisted() == 0 && len(c.stops.members) == 0 }

// notePresence updates c.presence from c.absent.
func (c *Collector) notePresence(now time.Duration) {
	p := &c.presence
	complete := len(c.absent) == 0 && c.unlisted() == 0
	if complete || c.Isolated {
		p.lastComplete = now
	}
	p.majority = c.inMajority(now)
	if p.majority {
		p.lastMajority, p.shed = now, false
	}
}

func (c *Collector) inMajority(now time.Duration) bool {
	if c.Sharded {
		// Former replicas count as members, too, so even the larger side of a partition may have few live members.
		return c.state.Clock.Now()-c.Confirmed < confirmedFor.Milliseconds()
	}
	here, away := len(c.peers.Order)-len(c.absent), len(c.absent)+c.unlisted()
	switch {
	case away == 0:
		return true
	case here != away:
		return here > away
	case c.unlisted() > 0:
		// The lowest id is unknown, and cannot break the tie. The last one of two members must not wait for ever.
		return now-c.presence.lastComplete >= c.MaxAge
	}
	return !c.gone(c.peers.Order[0])
}

// mayExpel reports whether an agreement may leave out a member that has been absent for some time. already means that
// an earlier one has.
func (c *Collector) mayExpel(away time.Duration, already bool) bool {
	urgent := c.tooMany() && away >= minAbsent
	due := already || urgent || away >= c.MaxAge
	return due && c.presence.majority
}

// waitsForUnlisted returns why members that the table of peers lacks prevent an agreement, or "" if they do not.
func (c *Collector) waitsForUnlisted(now time.Duration) (why string) {
	since := c.presence.lastComplete
	if c.unlisted() == 0 || c.mayExpel(now-since, c.presence.lastAgreed > since) {
		return ""
	}
	return fmt.Sprintf("only %d of %d controllers are known; if the cluster stays smaller, lower expect", len(c.peers.Order), c.Size)
}

// learnExpelled receives the members that agreements have expelled before this member joined or restarted.
func (c *Collector) learnExpelled(ids []uint64, now time.Duration) {
	unknown := 0
	for _, id := range ids {
		if !c.lists(id) {
			unknown++
		} else if c.gone(id) {
			c.expelled[id] = true
		}
	}
	if unknown > 0 && unknown >= c.unlisted() {
		c.presence.lastAgreed = now
	}
}

func (c *Collector) lists(id uint64) bool { return id == c.state.ID || c.peers.ByID[id] != nil }

// leftOut translates the members that a coordinator expels into those that this member lists. Without shards the lists
// may differ for a day, as a controller that restarts does not list failed members. This member itself judges those
// that the coordinator does not name. The two must still agree on the participants.
func (c *Collector) leftOut(named []uint64, now time.Duration) []uint64 {
	if c.Sharded {
		return named
	}
	ids := slices.DeleteFunc(slices.Clone(named), func(id uint64) bool { return !c.lists(id) })
	for id, since := range c.absent {
		if c.mayExpel(now-since, c.expelled[id]) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// shed begins a pass that drops tombstones beyond the horizon, if this member is in a minority and has too many.
func (c *Collector) shed(now time.Duration) {
	p := &c.presence
	if p.majority || now-p.lastMajority < minAbsent || !c.tooMany() {
		return
	}
	if c.collecting() || c.promise != nil || now-c.pass.ended < c.Every {
		return
	}
	if !p.shed {
		c.state.Log.Warn("too many tombstones and no majority: dropping them without an agreement, so deleted items may return from absent controllers", loss.Tombstones.Field(),
			zap.Int64("tombstones", c.state.Replica.Index.Tombstones()))
	}
	// Equal version vectors no longer mean equal items, so the next agreement must gather.
	p.shed, c.unsure = true, true
	// The usual age leaves time for the deletes to reach the other members of the minority.
	c.beginPass(hlc.VersionAt(c.state.Clock.Now() - c.usualAge().Milliseconds()))
}
