package proxy

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/retry"
)

// pass adds the parsed command to the round. wire is all of it, and head the size that the parser has consumed.
func (s *session) pass(wire []byte, head int) {
	if s.request.Kind == protocol.Op {
		s.tally.commands++
	}
	parsed := parsedOp(&s.request, wire, head)
	wire = s.answerFromCache(&parsed, wire)
	if wire == nil {
		return
	}
	r := &s.request
	s.hasCommands = s.hasCommands || r.Kind != protocol.Version
	changes := parsed.mode.Has(attune.Retime) || parsed.mode.Has(attune.Vivify)
	writes, isOp := r.Writes(), r.Kind == protocol.Op
	flushes := writes && parsed.verb == attune.Flush
	gets, isApart := writes && parsed.verb == attune.Get, staysApart(r)
	c := command{kind: kind{asMiss: r.QuietWithKey() && !changes, version: r.Kind == protocol.Version}, op: parsed}
	c.kind.repeatable = writes && r.IsRepeatable()
	isMeta := r.Meta()
	c.request, c.Relay = r.MakeLoud(wire, head)
	c.Writes, c.Awaited = writes, !c.Quiet()
	c.kind.confirms = isOp && !c.Quiet()
	s.tally.countRead(&c)
	if !s.joinsRound(&c, flushes, isApart) {
		s.finishRound()
	}
	if s.owesError && c.kind.confirms && !c.kind.repeatable {
		s.owesError = false
		s.failAfterRound(c, earlierWrite)
		return
	}
	round := &s.round
	if isMeta {
		c.op.key = round.keepKey(c.op.key)
	}
	round.commands = append(round.commands, c)
	round.passed++
	round.reads, round.writes, round.flushes = round.reads || !writes, round.writes || writes, flushes
	round.gets, round.noReply, round.isApart = round.gets || gets, round.noReply || c.NoReply(), round.isApart || isApart
	round.hasStats = round.hasStats || r.Kind == protocol.Stats
}

// answer adds a command that needs no controller to the round.
func (s *session) answer(reply []byte) {
	if s.round.isFull(false) {
		s.finishRound()
	}
	var c command
	c.answerLocally(reply)
	s.round.commands = append(s.round.commands, c)
}

// refuse is failAfterRound for a command that has not reached pass.
func (s *session) refuse(c command, why retry.Fault) {
	s.tally.commands++
	s.failAfterRound(c, why)
}

// failAfterRound fails a command after those of the round.
func (s *session) failAfterRound(c command, why retry.Fault) {
	s.finishRound()
	c.Fail(why)
	s.deliver([]command{c})
}
