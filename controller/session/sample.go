package session

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/route"
)

// sampler decides which commands of a session are traced.
type sampler struct {
	env     *env.Env
	gate    *route.Gate
	call    *attune.Call // its Trace is that of the current command
	tracer  *env.Tracer  // nil: no command is traced
	sampled int          // sample has already decided on the commands before this index
}

// sample decides whether ops commands, from an index on, are traced. They go to the engine in one call, and share
// one trace. op is the first of them, and number identifies its shard. Repeated calls for commands that have waited
// have no effect.
func (s *sampler) sample(op *attune.Op, number, from, ops int) {
	if s.sampled > from {
		return
	}
	s.sampled = from + ops
	if s.call.Trace != nil || !s.tracer.Picks(ops) {
		return
	}
	s.call.Trace = s.env.Tracing.Begin(s.tracer, number, s.levelOf(op.Key.Text), op, ops)
}

// levelOf returns the name of the consistency level of a key.
func (s *sampler) levelOf(key []byte) string {
	if table := s.gate.Table(); table.Sharded() {
		return table.Map.Spaces.Of(key).Level
	}
	return s.env.Config.Level.String()
}

// traced ends the trace of the current commands. res is the result of the last of them.
func (s *sampler) traced(res *attune.Result) {
	err := ""
	if res.Status == attune.Failed {
		err = res.Err.Error()
	}
	s.call.Trace.Note("answered")
	s.call.Trace.End(err)
	s.call.Trace = nil
}
