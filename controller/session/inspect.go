package session

import (
	"cmp"
	"net"
	"strings"
	"time"

	"github.com/attunekv/attune/internal/access/flushscope"
	"github.com/attunekv/attune/internal/access/namespace"
	"github.com/attunekv/attune/internal/access/users"
	"github.com/attunekv/attune/protocol"
)

// Inspector answers the commands that concern the controller as a whole: stats, dumps, config, watch, readiness, shutdown and
// refresh_certs.
type Inspector func(Inspection)

// Inspection is a command for an [Inspector], with the methods to respond to it.
type Inspection struct {
	*protocol.Request
	s *Session
}

// Client returns the address that the client has connected to, and whether the connection uses TLS.
func (c Inspection) Client() (local string, secure bool) { return c.s.client.local, c.s.client.secure }

// PortScope returns the hash of the options of the client's port, as [config.Port.ScopeHash] does.
func (c Inspection) PortScope() uint64 { return c.s.client.port.ScopeHash() }

// PortHash returns [config.Port.Hash] of the client's port.
func (c Inspection) PortHash() uint64 { return c.s.client.port.Hash() }

// PortOptions returns the options of the client's port as the setting listen has them, which may be empty. They
// include the user's flush-by-delete and namespace, which have the same effect as those options of a port.
func (c Inspection) PortOptions() string {
	client, options := &c.s.client, c.s.client.port.Options
	if client.mayFlushByDelete() && !client.port.FlushByDelete {
		options += "&" + flushscope.ByDelete
	}
	if in := client.namespace(); in != client.port.Namespace {
		options += "&" + namespace.Option + "=" + in.Name()
	}
	return strings.TrimPrefix(options, "&")
}

// UserFlushPrefixes returns the values of flush-prefix of the client's user, if there are any.
func (c Inspection) UserFlushPrefixes() []string {
	return cmp.Or(c.s.client.user, users.Operator).FlushScope
}

// Logins returns whether new clients log in.
func (c Inspection) Logins() protocol.Logins {
	switch all := c.s.client.logins.Users(); {
	case all == nil:
		return protocol.NoLogins
	case all.Anonymous():
		return protocol.OptionalLogins
	}
	return protocol.RequiredLogins
}

// CutOff returns why an outage makes the client's port reset its connections, or else nil.
func (c Inspection) CutOff() error {
	since := c.s.outage.since.Load()
	if since == nil {
		return nil
	}
	return c.s.whyCutOff(c.s.exec.Turn.Sub(*since))
}

// Respond adds to the response. appendTo appends to its argument, and returns the result.
func (c Inspection) Respond(appendTo func([]byte) []byte) { c.s.out.grew(appendTo(c.s.out.buf)) }

// RespondText responds with one line.
func (c Inspection) RespondText(line string) { c.s.out.grew(c.AppendText(c.s.out.buf, line)) }

// Stream runs produce outside the event loop, so that other connections do not wait for the response. The connection is
// closed if produce returns an error.
func (c Inspection) Stream(produce func(send func([]byte) error) error) { c.s.detached = produce }

// Follow is like Stream, for an endless response. send writes at once, and accepts an empty slice. It fails when the
// client has disconnected, its user has lost rights, or the controller stops. The client's input is discarded.
func (c Inspection) Follow(produce func(send func([]byte) error) error) {
	c.s.detached, c.s.follows = produce, true
}

// OutlastInput makes the next Follow go on after the client has closed its sending side, with [protocol.WatcherInputEnded]. That
// does not apply to TLS or to a stream, where the end of the input is the end of the connection.
func (c Inspection) OutlastInput() { c.s.outlastsInput = !c.s.client.secure && !c.IsStream() }

// IsStream reports whether the client is a proxy, on a stream of its trunk.
func (c Inspection) IsStream() bool { return c.s.client.stream != nil }

// ReserveForReports is called when a proxy has sent a report on the connection, which must be a stream. Such a stream
// no longer counts as a connection, and so is denied all other commands. If there are too many, it ends after the response.
func (c Inspection) ReserveForReports() {
	c.s.client.reports = true
	if !c.s.client.stream.CountAsReporter() {
		c.Close()
	}
}

// TakeOver runs serve with the connection, which must be a stream, after the response so far. The connection is closed when serve
// returns, which it must do when the controller stops. Input that was received before is lost.
func (c Inspection) TakeOver(serve func(net.Conn)) {
	c.Stream(func(func([]byte) error) error {
		c.s.client.stream.TakeOver(serve)
		return net.ErrClosed
	})
}

// ReadsPlainly reports whether the client's port adds no demands to reads.
func (c Inspection) ReadsPlainly() bool { return !c.s.client.port.Reads.Demands() }

// PeersPass reports whether some controller passes commands to the old servers of warm-from.
func (c Inspection) PeersPass() bool { return c.s.moves.ofPeers.Load() != nil }

// LostRights reports whether the result of MayUse is out of date. Any goroutine may call it during TakeOver.
func (c Inspection) LostRights() bool { return c.s.client.lostRights() }

// UsersChanged returns a channel that is closed when auth-file is next reloaded. Any goroutine may call it.
func (c Inspection) UsersChanged() <-chan struct{} { return c.s.client.logins.NextReload() }

// IsReadOnly reports whether the client's user may change nothing now. Any goroutine may call it during TakeOver.
func (c Inspection) IsReadOnly() bool {
	all, user := c.s.client.logins.Users(), c.s.client.user
	if all == nil || user == nil {
		return false
	}
	now := all.Now(user)
	return now == nil || now.ReadOnly
}

// Origin returns the name of the client's user, which may be empty, and the client's address.
func (c Inspection) Origin() (user, remote string) {
	if c.s.client.user != nil {
		user = c.s.client.user.Name
	}
	return user, c.s.client.remote
}

// Namespace returns the namespace of the client's port or user, which may be empty.
func (c Inspection) Namespace() namespace.Prefix { return c.s.client.namespace() }

// IsConfined reports whether the client may use only some keys. Such a client must learn nothing of other applications.
func (c Inspection) IsConfined() bool {
	return c.Namespace() != "" || len(cmp.Or(c.s.client.user, users.Operator).Prefixes) > 0
}

// Application returns the name for which the client's reports speak: see [status.ProxyID]. A user that may not use the namespace of
// its port does not speak for that.
func (c Inspection) Application() string {
	user, in := cmp.Or(c.s.client.user, users.Operator), c.Namespace()
	switch {
	case user.Namespace != "":
		return user.Namespace.Name()
	case in != "" && user.MayUse([]byte(in)):
		return in.Name()
	case user.Name != "":
		return "user/" + user.Name
	}
	return "(anonymous)"
}

// LoginIssued returns [users.User.IssuedAt] for the client's user.
func (c Inspection) LoginIssued() time.Time {
	return cmp.Or(c.s.client.user, users.Operator).IssuedAt()
}

// MayUse returns a function that reports whether the client may use a stored key. Any goroutine may call it.
func (c Inspection) MayUse() func(key []byte) bool {
	user, prefix := cmp.Or(c.s.client.user, users.Operator), c.Namespace()
	return func(key []byte) bool { return prefix.Contains(key) && user.MayUse(key) }
}

// Audit writes a line about the command to the audit log.
func (c Inspection) Audit(message string) { c.s.client.audit(message) }

// Close ends the connection after this command.
func (c Inspection) Close() {
	c.s.closing = true
	c.s.n = c.s.next + 1 // later commands are not executed
}

// inspect executes a command that concerns the controller as a whole.
func (s *Session) inspect(r *protocol.Request) {
	s.tally.flushCounts(s.counts) // stats include the earlier commands of this batch
	s.inspector(Inspection{r, s})
}

// Clock returns [protocol.Announcement.Clock].
func (c Inspection) Clock() uint64 { return c.s.clock.now() }
