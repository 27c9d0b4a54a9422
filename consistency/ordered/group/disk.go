package group

import (
	"fmt"
	"time"

	"github.com/attunekv/attune/internal/report/failure"
)

// This file has what a member does about a disk that is slow or full.

// writeLog calls write, which writes to the log. The requests and the replica must be consistent, as WhileWriting may be
// called meanwhile.
func (c *Core) writeLog(write func() error) {
	if c.cfg.Writing != nil {
		c.writeBegan = c.now
		c.cfg.Writing(true)
		defer c.cfg.Writing(false)
	}
	mustLog(write())
}

// WhileWriting accepts requests, and ends those whose time is up. Another goroutine may call it between
// Config.Writing(true) and the return of Config.Writing(false). It uses neither Raft nor the log.
func (c *Core) WhileWriting(now time.Duration, requests []Request) {
	c.now = now
	for _, r := range requests {
		c.Submit(r)
	}
	c.logHangs = now-c.writeBegan >= hangsAfter
	c.expire()
	c.logHangs = false
}

// hangsAfter is how long a write to the log must have lasted to count as the reason for which requests time out.
const hangsAfter = 250 * time.Millisecond

var (
	errLogHangs        = fmt.Errorf("%w: a write to the log has not ended", failure.DiskHangs)
	errLogHangsUnknown = fmt.Errorf("%w: the disk hangs, and a write to the log has not ended", ErrTimeout)
)

// unknownOutcome returns the error for a write that was proposed or forwarded, and whose time is up.
func (c *Core) unknownOutcome() error {
	if c.logHangs {
		return errLogHangsUnknown
	}
	return ErrTimeout
}

// noQuorum returns the error for a request that no quorum has answered. It names the disks if they are the reason.
func (c *Core) noQuorum() error {
	switch {
	case c.logHangs:
		return errLogHangs
	case c.cfg.NoQuorum != nil:
		return c.cfg.NoQuorum()
	}
	return ErrNoQuorum
}

func (c *Core) diskFull() error {
	if c.cfg.DiskFull == nil {
		return nil
	}
	return c.cfg.DiskFull()
}

func (c *Core) diskSlow() bool { return c.cfg.DiskSlow != nil && c.cfg.DiskSlow() }

// diskHandicap returns what the disk of a member makes of it as a leader.
func (c *Core) diskHandicap(id uint64) handicap {
	var full, slow bool
	if id == c.cfg.ID {
		full = c.diskFull() != nil
		slow = c.diskSlow()
	} else if c.cfg.PeerDisk != nil {
		full, slow = c.cfg.PeerDisk(id)
	}
	switch {
	case full:
		return fullDisk
	case slow:
		return slowDisk
	}
	return noHandicap
}

// SaveCommit writes the commit index, which otherwise waits for the next entry.
func (c *Core) SaveCommit() { c.writeLog(c.cfg.Store.SaveCommit) }
