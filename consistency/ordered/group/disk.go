package group

import (
	"time"

	"go.etcd.io/raft/v3"
)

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

// hasSpace reports whether the disk of a peer is not known to be full or slow.
func (c *Core) hasSpace(id uint64) bool { return c.cfg.PeerFull == nil || !c.cfg.PeerFull(id) }

// yieldForDisk transfers leadership if this disk is full or slow, and that of another voter is not. It reports whether such a
// transfer is in progress.
func (c *Core) yieldForDisk() bool {
	slow := c.cfg.DiskSlow != nil && c.cfg.DiskSlow()
	unfit := slow || c.diskFull() != nil
	if !c.isLeader() || !unfit {
		return false
	}
	to := c.bestSuccessorAmong(c.hasSpace)
	if to != 0 && c.raft.BasicStatus().LeadTransferee == raft.None {
		c.raft.TransferLeader(to)
	}
	return to != 0
}

// SaveCommit writes the commit index, which otherwise waits for the next entry.
func (c *Core) SaveCommit() { c.writeLog(c.cfg.Store.SaveCommit) }
