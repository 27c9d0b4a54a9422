package session

import (
	"errors"
	"fmt"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/httpkeys"
	"github.com/attunekv/attune/internal/access/users"
	"github.com/attunekv/attune/protocol"
)

// ExecuteHTTP executes a command of the HTTP gateway for a user at the address remote, and returns the reply.
func (s Socketless) ExecuteHTTP(c httpkeys.Command, remote string, user *users.User) ([]byte, error) {
	began := time.Now()
	s.client.remote, s.client.http = remote, true
	s.parser.LoggedIn()
	s.setUser(user)
	s.configure()
	if s.closing { // the user was deleted while the value was received
		return nil, httpkeys.ErrLogin
	}
	if err := s.submit(c); err != nil {
		return nil, err
	}
	var reply captured
	s.runAlone(&reply)
	if reply.Len() == 0 {
		return nil, errors.New("outcome unknown: the session has ended")
	}
	s.Finish(time.Since(began))
	return reply.Bytes(), nil
}

// submit puts a new session into the state it would have after parsing the command line of c and receiving its data
// block. The key bypasses the parser, as base64 would limit it to 186 bytes.
func (s *Session) submit(c httpkeys.Command) error {
	line := fmt.Appendf(s.Space(0)[:0], "%s key", c.Verb)
	if c.Verb == "ms" {
		line = fmt.Appendf(line, " %d", len(c.Value))
	}
	line = fmt.Appendf(line, " %s\r\n", c.Flags)
	r := &s.work.batch[0]
	if _, err := s.parser.Next(line, r); err != nil {
		return err
	}
	if r.Kind == protocol.Op {
		r.Op.Key.Text = c.Key
		r.Op.Mode &^= attune.Lease // an HTTP client would not know that it has to refresh the item
	}
	if c.Verb == "md" {
		s.parser.DeletePrefix(r)
	}
	r.Body, r.Trailer = len(c.Value), 0
	s.big = make([]byte, len(c.Value)) // without spare capacity: the backend may keep it
	s.Received(copy(s.big, c.Value))
	s.tally.add(BytesRead, len(c.Key)+len(c.Value))
	return nil
}
