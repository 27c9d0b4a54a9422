package group

import (
	"errors"
	"fmt"

	"go.uber.org/zap"
)

// Check returns the first invariant that does not hold between two turns, or nil.
func (c *Core) Check() error {
	applied, last := c.st.Applied, c.lastIndex()
	switch {
	case applied > c.commit || c.commit > last:
		return fmt.Errorf("entry %d is applied, %d is committed, and the log ends at %d", applied, c.commit, last)
	case c.st.Term > max(c.term, 1): // a new group begins with a state of term 1
		return fmt.Errorf("an entry of term %d is applied in term %d", c.st.Term, c.term)
	case c.open.traced < 0 || c.open.traced > c.open.pending:
		return fmt.Errorf("%d requests are open, and %d of them traced", c.open.pending, c.open.traced)
	case !c.reads.running() && len(c.reads.asked) > 0:
		return errors.New("reads wait for a round that is not in progress")
	}
	for _, p := range c.inflight {
		if p.index <= applied {
			return fmt.Errorf("a proposal waits for entry %d, and %d is applied", p.index, applied)
		}
	}
	return nil
}

// logBrokenInvariant logs the first failure of Check. The member continues, because its peers have the same defect
// and would all stop.
func (c *Core) logBrokenInvariant() {
	if c.broken {
		return
	}
	if err := c.Check(); err != nil {
		c.broken = true
		c.cfg.Log.Error("the ordered engine breaks an invariant; please report this", zap.Error(err))
	}
}
