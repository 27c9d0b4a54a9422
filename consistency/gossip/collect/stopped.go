package collect

import (
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/consistency/gossip/roster"
)

// A member that has stopped with its data may start again where it reaches no peer, and take writes there. A horizon
// would cost it those writes, so its peers wait for it. But it has handed everything over, and usually does not run. So,
// unlike an absent member, it does not count against the majority, and the wait ends before tombstones displace items.
//
// Every member refuses agreements while it waits, as the coordinator may not have learned of the stop. One that cannot
// wait any longer sends StepWaive.

// Stopped is a member that has left in order, and has kept its data. The table of peers does not list it.
type Stopped = roster.Stop

// stops is the state of the wait for stopped members.
type stops struct {
	members  []Stopped
	waived   bool             // a peer needs the next agreement
	reported map[Stopped]bool // the members whose expulsion is in the log
}

// SetStopped sets the members that have stopped with their data. It retains the slice.
func (c *Collector) SetStopped(members []Stopped) {
	s := &c.stops
	if slices.Equal(members, s.members) {
		return
	}
	s.members, s.waived = members, false
	maps.DeleteFunc(s.reported, func(m Stopped, _ bool) bool { return !slices.Contains(members, m) })
}

// waitsForStopped returns why a stopped member prevents an agreement, or "" if none does.
func (c *Collector) waitsForStopped(now time.Duration) (why string) {
	if c.stops.waived || c.underPressure() || !c.canWait() {
		return ""
	}
	for _, m := range c.stops.members {
		if now-m.Since < c.MaxAge {
			return m.Name + " has stopped, and may return with its data-dir"
		}
	}
	return ""
}

// waives reports whether there are stopped members, and the next agreement must not wait for them.
func (c *Collector) waives(now time.Duration) bool {
	return len(c.stops.members) > 0 && c.waitsForStopped(now) == ""
}

// noteStoppedExpelled logs the stopped members that a completed agreement is the first to leave out.
func (c *Collector) noteStoppedExpelled(v *promise, now time.Duration) {
	c.stops.waived = false
	for _, m := range c.stops.members {
		if c.stops.reported[m] || v.takesPart(m.ID) {
			continue
		}
		c.stops.reported[m] = true
		if away := now - m.Since; away >= c.MaxAge {
			c.reportExpulsion(v, away, "a controller", zap.String("name", m.Name), zap.Uint64("id", m.ID))
			continue
		}
		// Each restart in a busy cluster gets here, so this raises no alarm.
		c.state.Log.Info("expelled a stopped controller, as tombstones need their buffer: it loses writes only if it runs out of reach",
			zap.String("name", m.Name), zap.Uint64("id", m.ID))
	}
}
