package controller

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
)

// runTraced executes commands in a session of its own, and returns the replies and the Trace, which
// the caller ends.
func (n *Node) runTraced(commands []byte) (reply string, t *attune.Trace, err error) {
	if n.draining.Load() {
		return "", nil, errLeaving
	}
	s, answered := n.socketless(&n.stripes[0])
	defer n.server.endSession(s)
	if s.parser.Locked() {
		if n.inUse().AdminTokenFile == "" {
			return "", nil, errors.New("clients have to log in here (auth-file), so commands are traced only for operators with a token: set admin-token-file")
		}
		s.parser.LoggedIn()
	}
	s.received(copy(s.space(), commands))
	c := &captured{limit: s.conf.MaxItemSize + highWater}
	begun := n.tracing.newTrace("trace", n.tracing.keep())
	s.call.Trace, s.callerTrace = begun, true
	defer func() {
		if err != nil {
			begun.End("")
		}
	}()
	if !s.pump(c, answered) && c.Len() == 0 {
		return "", nil, errors.New("the command ends the connection, and has no answer")
	}
	begun.Note("answered")
	if !s.idle() {
		return "", nil, errors.New("the command is not whole: it ends in \\r\\n, and so does its value, of as many bytes as it says")
	}
	if forwarded := func(step attune.Step) bool { return strings.HasPrefix(step.Text, "sent to ") }; slices.ContainsFunc(begun.Steps(), forwarded) && n.shards.keeper.Load() == nil {
		seen := attune.Session{Seen: s.call.Session.Seen, Anchored: true}
		if err := consistency.Barrier(n.ctx, n.shards.root.Load().engine, seen, n.inUse().OpTimeout); err != nil {
			return "", nil, err
		}
		begun.Note("a read here sees it")
	}
	if c.dropped > 0 {
		fmt.Fprintf(&c.Buffer, "\r\n(%d more bytes are left out)\r\n", c.dropped)
	}
	return c.String(), begun, nil
}

// socketless returns a session without a connection, and its channel for [session.pump].
func (n *Node) socketless(stripe *counters) (*session, <-chan struct{}) {
	s, answered := n.newSession(stripe), make(chan struct{}, 1)
	s.call.Done = func() { answered <- struct{}{} }
	return s, answered
}

// captured is the connection of a session without a socket: it keeps the reply.
type captured struct {
	net.Conn // nil: pump calls only the methods below
	bytes.Buffer
	limit   int // of the bytes that are kept; 0 is none
	dropped int
}

func (c *captured) Read([]byte) (int, error)         { return 0, io.EOF }
func (c *captured) SetWriteDeadline(time.Time) error { return nil }

func (c *captured) Write(b []byte) (int, error) {
	kept := b
	if c.limit > 0 {
		kept = b[:min(len(b), c.limit-c.Len())]
	}
	c.Buffer.Write(kept)
	c.dropped += len(b) - len(kept)
	return len(b), nil
}
