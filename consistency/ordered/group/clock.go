package group

import "go.etcd.io/raft/v3"

// logClock is the clock of the log. The leader stamps every entry with it, and items expire by it. Steps of the wall
// clock do not affect it: between entries it advances with the monotonic clock of this process.
type logClock struct {
	time int64 // the log clock at the time mono, in unix milliseconds
	mono int64 // the monotonic clock of this process, in milliseconds
	// term is the term of the newest entry with a time that was applied while its leader led; 0 if there is none. An idle
	// leader's heartbeat counts like such an entry.
	term uint64
	// heardIn is the term of the newest heartbeat with a time; 0 if there is none.
	heardIn uint64
	behind  timesBehind
}

// timesBehind describes the leader's times that have arrived since the clock was last set, all of which were behind it.
type timesBehind struct {
	any    bool
	since  int64 // the monotonic time of the first one
	origin int64 // the one with the least delay, as the time at monotonic time 0
}

// rebase is for how many milliseconds the leader's times must stay behind the clock before they set it back. The cause is
// then that the clocks of the machines drift apart. Before, it may be a delay: after a pause or a stalled disk, a member
// reads old messages in one burst. If it took their time and became the leader, all items would expire late.
const rebase = 5000

func (c *logClock) now(mono int64) int64 { return c.time + mono - c.mono }

func (c *logClock) set(time, mono int64) { c.time, c.mono, c.behind = time, mono, timesBehind{} }

// observe adjusts the clock to a time of the leader: at once if that is ahead, and otherwise after rebase.
func (c *logClock) observe(time, mono int64) {
	if time >= c.now(mono) {
		c.set(time, mono)
		return
	}
	b := &c.behind
	if !b.any {
		*b = timesBehind{any: true, since: mono, origin: time - mono}
	}
	b.origin = max(b.origin, time-mono)
	if mono-b.since > rebase {
		c.set(b.origin+mono, mono)
	}
}

// keepAfter advances the clock to time, and keeps settle from going back before it.
func (c *logClock) keepAfter(time, mono int64) {
	if time > c.now(mono) {
		c.set(time, mono)
	}
	c.behind.origin = max(c.behind.origin, time-mono)
}

// settle sets the clock back to the leader's times before rebase has passed, but only as far as another member's reading
// confirms that they were not merely late.
func (c *logClock) settle(reading, mono int64) {
	if c.behind.any {
		c.set(max(c.behind.origin+mono, reading), mono)
	}
}

// followEntry adjusts the clock to an entry of the given term, which has a time and has just been applied.
func (c *Core) followEntry(term uint64) {
	// An entry of a former leader may have waited long for its commit, so it must not set the clock back.
	recent := c.soft.Lead != raft.None && term == c.term
	follows := recent && !c.isLeader() && term > c.clock.heardIn // after an idle time, the entry may be much older than the heartbeat
	switch {
	case follows && term != c.clock.term: // the clock of a new leader may be behind that of its predecessor
		c.clock.set(c.st.Time, c.mono())
	case follows, c.st.Time > c.clock.now(c.mono()):
		c.clock.observe(c.st.Time, c.mono())
	}
	if recent {
		c.clock.term, c.downtime.uncounted = term, false
	}
}

// followHeartbeat adjusts the clock to the time in a heartbeat of the given term.
func (c *Core) followHeartbeat(term uint64, time int64) {
	if term == c.clock.heardIn {
		c.clock.observe(time, c.mono())
	} else {
		c.clock.set(time, c.mono())
	}
	c.clock.heardIn, c.downtime.uncounted = term, false
	c.origin.Store(c.clock.now(0))
}
