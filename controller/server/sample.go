package server

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/env"
)

// sampling is the state of a session's traces. exec.Call.Trace is the trace of the current command.
type sampling struct {
	tracer      *env.Tracer // nil: no command is traced
	sampled     int         // sample has already decided on the commands before this index
	callerTrace bool        // the caller of Server.Trace gets one trace for all commands
}

// sample decides whether the next ops commands of the batch are traced. They go to the engine in one call, and share
// one trace. op is the first of them, and number identifies its shard. Repeated calls for commands that have waited
// have no effect.
func (s *session) sample(op *attune.Op, number, ops int) {
	if s.sampled > s.next {
		return
	}
	s.sampled = s.next + ops
	if s.exec.Call.Trace != nil || !s.tracer.Picks(ops) {
		return
	}
	s.exec.Call.Trace = s.env.Tracing.Begin(s.tracer, number, s.levelOf(op.Key.Text), op, ops)
}

// levelOf returns the name of the consistency level of a key.
func (s *session) levelOf(key []byte) string {
	if table := s.gate.Table(); table.Sharded() {
		return table.Map.Spaces.Of(key).Level
	}
	return s.env.Config.Level.String()
}

// traced ends the trace of the current commands, if res is the result of the last of them.
func (s *session) traced(res *attune.Result) {
	if s.unanswered > 1 {
		return
	}
	err := ""
	if res.Status == attune.Failed {
		err = res.Err.Error()
	}
	s.exec.Call.Trace.Note("answered")
	s.exec.Call.Trace.End(err)
	s.exec.Call.Trace = nil
}
