package session

import (
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/top"
)

func (s *Session) nameClient() {
	user := ""
	if s.client.user != nil {
		user = s.client.user.Name
	}
	s.probe.SetClient(s.client.remote, user)
}

// observe reports an op to attune top.
func (s *Session) observe(op *attune.Op, res *attune.Result) {
	if op.Verb != attune.Flush {
		s.probe.Observe(op, res, s.exec.Now)
		return
	}
	for _, part := range s.client.flushParts(op) {
		s.probe.Observe(&part, res, s.exec.Now)
	}
}

// waitsFor returns what the session is waiting for, in the terms of attune top.
func (s *Session) waitsFor() top.Wait {
	switch s.pending {
	case waitRead:
		if s.exec.AwaitsBarrier() {
			return top.Barrier
		}
		return top.Fetch
	case waitWrites:
		return top.Write
	case waitGate:
		return top.Cutover
	case waitBatch:
		return top.Shards
	case waitOldWrite:
		return top.OldFleet
	}
	return top.Queue
}

// Finish counts the commands that were answered since its last call, with the time that they took.
func (s *Session) Finish(took time.Duration) {
	if s.probe.On() {
		s.probe.Answered(s.tally.commands(), took)
	}
	s.tally.flush(s.counts, took)
}
