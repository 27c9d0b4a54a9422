package group

import "time"

// This file has what a member does about a disk that is slow or full.

// writeLog calls write, which writes to the log. The requests and the replica must be consistent, as WhileWriting may be
// called meanwhile.
func (c *Core) writeLog(write func() error) {
	if c.cfg.Writing != nil {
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
	c.expire()
}

func (c *Core) diskFull() error {
	if c.cfg.DiskFull == nil {
		return nil
	}
	return c.cfg.DiskFull()
}

// diskHandicap returns what the disk of a member makes of it as a leader.
func (c *Core) diskHandicap(id uint64) handicap {
	var full, slow bool
	if id == c.cfg.ID {
		full = c.diskFull() != nil
		slow = c.cfg.DiskSlow != nil && c.cfg.DiskSlow()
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
