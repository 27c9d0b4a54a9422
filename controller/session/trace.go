package session

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/access/flushscope"
	"github.com/attunekv/attune/internal/access/users"
	"github.com/attunekv/attune/protocol"
)

// Trace executes commands for an operator, and returns the replies and the Trace, which the caller ends. The
// session has all rights, but its commands mean what they mean at port, for a user with the flush-prefix userScope.
func (s Socketless) Trace(port config.Port, userScope flushscope.Scope, commands []byte) (reply string, t *attune.Trace, err error) {
	s.client.port, s.client.tracedUser = port, &users.User{FlushScope: userScope}
	if s.parser.Locked() {
		if s.env.InUse().AdminTokenFile == "" {
			return "", nil, errors.New("clients have to log in here (auth-file), so commands are traced only for operators with a token: set admin-token-file")
		}
		s.parser.LoggedIn()
	}
	s.Received(copy(s.Space(InputSize), commands))
	c := &captured{limit: s.conf.MaxItemSize + HighWater}
	stored := port.Namespace.AppendKey(nil, firstKey(s.parser, commands))
	begun := s.env.Tracing.NewTrace("trace", s.sampler.levelOf(stored), s.env.Tracing.Exporter())
	s.exec.Call.Trace, s.client.operator = begun, true
	defer func() {
		if err != nil {
			begun.End("")
		}
	}()
	if !s.runAlone(c) && c.Len() == 0 {
		return "", nil, errors.New("the command ends the connection, and has no answer")
	}
	begun.Note("answered")
	if !s.Idle() {
		return "", nil, errors.New("the command is not whole: it ends in \\r\\n, and so does its value, of as many bytes as it says")
	}
	forwarded := slices.ContainsFunc(begun.Steps(), func(step attune.Step) bool { return strings.HasPrefix(step.Text, "sent to ") })
	if table := s.dispatch.gate.Table(); forwarded && !table.Sharded() {
		seen := attune.Session{Seen: s.exec.Call.Session.Seen, Anchored: true}
		if err := consistency.Barrier(s.env.Ctx, table.Root.Engine, seen, s.env.InUse().OpTimeout); err != nil {
			return "", nil, err
		}
		begun.Note("a read here sees it")
	}
	if c.dropped > 0 {
		fmt.Fprintf(&c.Buffer, "\r\n(%d more bytes are left out)\r\n", c.dropped)
	}
	return c.String(), begun, nil
}

// firstKey returns the key of the first command, or nil. It uses a copy of the parser, which has state.
func firstKey(parser protocol.Parser, commands []byte) []byte {
	var r protocol.Request
	_, _ = parser.Next(commands, &r) // the session reports an error
	return r.Op.Key.Text
}
