package group

// logClock is the clock of the log. The leader stamps every entry with it, and items expire by it. Steps of the wall
// clock do not affect it: between entries it advances with the monotonic clock of this process.
type logClock struct {
	time int64 // the log clock at the time mono, in unix milliseconds
	mono int64 // the monotonic clock of this process, in milliseconds
}

// rebase is how long the clock keeps an anchor, in milliseconds. Within that time, the entry that arrived with the
// least delay sets the clock. After that time, clock drift between machines begins to matter.
const rebase = 10_000

func (c *logClock) now(mono int64) int64 { return c.time + mono - c.mono }

// observe anchors the clock to the time of a leader's entry, if that time is ahead or the anchor is too old.
func (c *logClock) observe(time, mono int64) {
	if time > c.now(mono) || mono-c.mono > rebase {
		c.time, c.mono = time, mono
	}
}
