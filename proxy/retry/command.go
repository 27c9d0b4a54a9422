package retry

// Command is the state of one command of a round. It is pending until the round or the caller settles it.
type Command struct {
	Writes bool
	// Awaited is set if the client waits for its response.
	Awaited bool

	progress progress
	fault    Fault // the error that the client gets unless a further attempt does better
}

// progress says what may still be done with a command. The states before answered are pending.
//
//	open ⇄ skipped      a controller passes over it, and a later one fails it in another way
//	either → bound      it, or a later write that it must not follow, may have been executed under a number
//	pending → exposed → passed, or failed
//	pending → answered, passed, or failed
type progress uint8

const (
	// open: it may be sent with any number, or without one. No later write has been executed that it would have to precede.
	open progress = iota
	// skipped is like open. In addition, the last attempt has executed no later write of its shard, so the later writes that it
	// has executed do not bind it.
	skipped
	// bound: it may be sent only with the number that it has, as only the leader can tell whether to execute it.
	bound
	// exposed: the client has a part of its response, which no further attempt could continue.
	exposed
	// answered: the caller has its response, which waits for those of earlier commands.
	answered
	// passed: the client gets its response straight from the link.
	passed
	// failed: the client gets its fault.
	failed
)

// Pending reports whether c still needs a controller.
func (c *Command) Pending() bool { return c.progress < answered }

// Answered reports whether the client is to get a response that the caller holds.
func (c *Command) Answered() bool { return c.progress == answered }

// Failed reports whether the client is to get Fault.
func (c *Command) Failed() bool { return c.progress == failed }

// Fault returns the error of a command that has failed.
func (c *Command) Fault() Fault { return c.fault }

// Answer settles c with a response that the caller holds.
func (c *Command) Answer() { c.progress = answered }

// Fail settles c with f, unless an earlier fault says more.
func (c *Command) Fail(f Fault) {
	c.note(f)
	c.progress = failed
}

// note records the fault of an attempt. A doubt about a write outlasts later refusals, and any fault of a controller says
// more than that the proxy has reached none.
func (c *Command) note(f Fault) {
	keepsDoubt := c.Writes && c.fault.LeavesDoubt()
	saysLess := c.fault.exists() && (f == Alone || f == passedOver)
	if !keepsDoubt && !saysLess {
		c.fault = f
	}
}

// reopen is for a fault after which the command may be sent again. One that is bound stays so.
func (c *Command) reopen(f Fault) {
	c.note(f)
	if c.progress != bound {
		c.progress = open
	}
}

// bind is for a fault after which a numbered write may have been executed.
func (c *Command) bind(f Fault) {
	c.note(f)
	c.progress = bound
}

// skip is for a numbered write that a controller has passed over. One that is bound stays so. One with several keys
// only becomes open, as the controller may have executed it in other shards.
func (c *Command) skip(hasSeveralKeys bool) {
	c.reopen(passedOver)
	if c.progress == open && !hasSeveralKeys {
		c.progress = skipped
	}
}

// unbind is for a command whose number is of no more use. It fails if it was bound.
func (c *Command) unbind(hasSeveralKeys bool) {
	if c.progress == bound {
		c.progress = failed
		return
	}
	c.skip(hasSeveralKeys)
}
