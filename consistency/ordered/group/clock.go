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
}

// rebase is how long the clock keeps an anchor, in milliseconds. Within that time, the entry that arrived with the
// least delay sets the clock. After that time, clock drift between machines begins to matter.
const rebase = 10_000

func (c *logClock) now(mono int64) int64 { return c.time + mono - c.mono }

func (c *logClock) set(time, mono int64) { c.time, c.mono = time, mono }

// observe anchors the clock to the time of a leader's entry, if that time is ahead or the anchor is too old.
func (c *logClock) observe(time, mono int64) {
	if time > c.now(mono) || mono-c.mono > rebase {
		c.set(time, mono)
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
