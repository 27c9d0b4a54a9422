// Package httpkeys is the interface between the admin API, which receives HTTP requests for keys, and the server,
// which executes them. So neither imports the other.
package httpkeys

import (
	"context"
	"errors"
	"io"

	"github.com/attunekv/attune/internal/access/namespace"
)

// Keys executes the commands that clients send over HTTP. Its methods are
// called only once the controller is serving.
type Keys interface {
	// Operator returns the Executor of a client without restrictions. remote is the client's address.
	Operator(remote string) Executor
	// Login returns the Executor of a user, and the namespace into which that puts the keys. It returns [ErrLogin] if the login is rejected, and another error if the
	// password could not be checked.
	Login(ctx context.Context, remote, user, password string) (Executor, namespace.Prefix, error)
	// Anonymous reports whether memcache clients need not log in.
	Anonymous() bool
	// MaxValue is the size of the largest value, in bytes.
	MaxValue() int
	// Upload waits for the memory for a body of up to size bytes, and returns the reader to use in its place. Closing
	// that releases the memory. interrupt must make a Read of body fail. Errors: failure.Busy; the cause of ctx.
	Upload(ctx context.Context, body io.Reader, size int, interrupt func()) (io.ReadCloser, error)
}

// ErrLogin is returned by [Keys.Login] if the password is wrong, or users may not use HTTP.
var ErrLogin = errors.New("login failed: wrong user or password, or auth-file lacks the line http")

// Executor executes a command as if it were the only command on a new connection, and returns the reply.
type Executor func(Command) (reply []byte, err error)

// Command is a command of the meta protocol. Its key may have any bytes.
type Command struct {
	Verb       string // mg, ms or md
	Key, Value []byte
	Flags      string
}
