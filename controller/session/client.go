package session

import (
	"net"
	"slices"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/login"
	"github.com/attunekv/attune/controller/readrule"
	"github.com/attunekv/attune/controller/telemetry"
	"github.com/attunekv/attune/internal/access/flushscope"
	"github.com/attunekv/attune/internal/access/namespace"
	"github.com/attunekv/attune/internal/access/users"
	"github.com/attunekv/attune/protocol"
)

// Stream is a connection that is a stream of a proxy's trunk.
type Stream interface {
	// Expect says that the session has memory for so many further bytes of input.
	Expect(bytes int)
	// TakeOver runs serve with the stream. Its reads fail soon after the controller has begun to stop.
	TakeOver(serve func(net.Conn))
	// CountAsReporter frees the stream's place among the connections. It returns false instead if there are too many such streams.
	CountAsReporter() bool
}

// client is the other end of a session: its address, its rights, and the rule for its reads.
type client struct {
	logins *login.Logins
	log    *zap.Logger

	local    string        // the address that the client has connected to
	remote   string        // the address of the client
	port     config.Port   // the options of that listen address
	hinted   readrule.Rule // port.Reads, combined with the P token of the current command
	secure   bool          // the connection has TLS
	http     bool          // its commands arrive through the HTTP gateway
	operator bool          // it has called Socketless.Trace, and gets one trace for all commands
	resumes  bool          // see [protocol.ResumedLink]
	reports  bool          // see [Inspection.ReserveForReports]

	stream Stream // nil unless the connection is a stream of a trunk

	// tracedUser, unless nil, has the flush-prefix of the user for whom an operator traces commands.
	tracedUser *users.User

	user    *users.User // the user that has logged in; nil without auth-file
	limited bool        // not all commands are allowed to that user
	// scope is what flush_all covers in the current batch. It stays if auth-file changes after the batch was checked.
	scope flushscope.Scope
}

// namespace returns the namespace of the client's port, or else that of its user. It may be empty, and changes only between two
// batches. An application at the port of another namespace is denied every key, by its prefix.
func (c *client) namespace() namespace.Prefix {
	if c.port.Namespace != "" || c.user == nil {
		return c.port.Namespace
	}
	return c.user.Namespace
}

// rule returns the read rule of a command. The result is valid until the next call; this avoids a copy per read.
func (c *client) rule(r *protocol.Request) *readrule.Rule {
	rule := &c.port.Reads
	if r.Hint != nil {
		rule = &c.hinted
		*rule, _ = c.port.Reads.WithHint(r.Hint) // checkHint has validated the hint
	}
	rule.Meta, rule.Resumes = r.Meta(), c.resumes
	return rule
}

// lostRights reports whether auth-file has changed since the session was last configured, so that the client may no
// longer use the same keys.
func (c *client) lostRights() bool {
	switch all := c.logins.Users(); {
	case all == nil:
		return false
	case c.user == nil:
		return !c.operator && !all.Anonymous()
	default:
		now := all.Now(c.user)
		return now == nil || !slices.Equal(now.Prefixes, c.user.Prefixes)
	}
}

// deny refuses a command. It writes the refusal of a shutdown or a flush_all to the audit log.
func (c *client) deny(r *protocol.Request) {
	switch {
	case r.Kind == protocol.Shutdown:
		c.audit("shutdown refused")
	case r.Kind == protocol.Op && isFlushAll(&r.Op):
		c.audit("flush_all refused")
	}
	r.Omitted = failureRuleOf(r).failed == asMiss
	r.Deny()
}

// audit writes a line about a command of this client to the audit log.
func (c *client) audit(message string, fields ...zap.Field) {
	who := []zap.Field{zap.String("client", c.remote)}
	if c.user != nil && c.user != users.Operator {
		who = append(who, zap.String("user", c.user.Name))
	}
	telemetry.Audit(c.log).Info(message, append(who, fields...)...)
}

// mayExecute reports whether user may execute the operation. Reads of a read-only user take no lease:
// it would keep other clients from writing a value that this user cannot write.
func mayExecute(user *users.User, op *attune.Op) bool {
	if user.ReadOnly {
		if !op.IsRepeatableRead() {
			return false
		}
		op.Mode &^= attune.Lease
	}
	return user.MayUse(op.Key.Text)
}

func isFlushAll(op *attune.Op) bool { return op.Verb == attune.Flush && !op.FlushesPrefix() }
