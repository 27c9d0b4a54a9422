package group

// logClock is the time of the log: the leader stamps every entry with it, expiry uses it, and wall
// clock steps do not affect it. Between entries it advances by this process's monotonic clock.
type logClock struct {
	time int64 // of the log, at mono
	mono int64 // milliseconds of this process
}

// rebase is how long an anchor is kept, in milliseconds. Of the entries of that time the one that
// came with the least delay sets the clock; after it, clock drift between machines begins to
// matter.
const rebase = 10_000

func (c *logClock) now(mono int64) int64 { return c.time + mono - c.mono }

// observe anchors the clock to a leader's entry.
func (c *logClock) observe(time, mono int64) {
	if time > c.now(mono) || mono-c.mono > rebase {
		c.time, c.mono = time, mono
	}
}
