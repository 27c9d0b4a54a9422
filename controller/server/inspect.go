package server

import "github.com/attunekv/attune/protocol"

// Inspector answers the commands that concern the controller as a whole: stats, dumps, config, shutdown and
// refresh_certs.
type Inspector func(Inspection)

// Inspection is a command for an [Inspector], with the methods to respond to it.
type Inspection struct {
	*protocol.Request
	s *session
}

// Client returns the address that the client has connected to, and whether it speaks TLS.
func (c Inspection) Client() (local string, secure bool) { return c.s.local, c.s.secure }

// Respond adds to the response. appendTo appends to its argument, and returns the result.
func (c Inspection) Respond(appendTo func([]byte) []byte) { c.s.out.grew(appendTo(c.s.out.buf)) }

// RespondText responds with one line.
func (c Inspection) RespondText(line string) { c.s.out.grew(c.AppendText(c.s.out.buf, line)) }

// Stream has the response produced on a goroutine of its own, so that other connections do not wait for it. The
// connection is closed if produce returns an error.
func (c Inspection) Stream(produce func(send func([]byte) error) error) { c.s.detached = produce }

// Audit writes a line about the command to the audit log.
func (c Inspection) Audit(message string) { c.s.audit(message) }

// Close ends the connection after this command.
func (c Inspection) Close() {
	c.s.closing = true
	c.s.n = c.s.next + 1 // later commands are not executed
}

// inspect executes a command that concerns the controller as a whole.
func (s *session) inspect(r *protocol.Request) {
	s.tally.flushCounts(s.counts) // stats include the earlier commands of this batch
	s.inspector(Inspection{r, s})
}
