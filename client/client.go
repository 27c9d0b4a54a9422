package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/bradfitz/gomemcache/memcache"
)

// DefaultTimeout is the Timeout that [New] sets. It is longer than a controller's own limit for
// a command, so that a controller which cannot execute a command can respond with the reason.
const DefaultTimeout = 2 * time.Second

// ErrUnreachable is wrapped by the error of an operation for which no controller could be
// dialed. It was not executed; retry later.
var ErrUnreachable = errors.New("no controller reachable")

// LostError is returned by an operation whose connection broke, or whose Timeout passed, after
// it was started. Its outcome is unknown: it may have been executed. The caller decides whether
// it can be repeated.
type LostError struct {
	Controller string // the controller's address, as given to New
	Err        error  // the connection's error: io.EOF, a *net.OpError, ...
}

func (e *LostError) Error() string {
	return "connection to " + e.Controller + " lost: " + e.Err.Error() + " (the operation may or may not have happened)"
}

func (e *LostError) Unwrap() error { return e.Err }

// Client is a gomemcache client for the controllers of one cluster. Its methods may be called
// concurrently. Its fields, and those of the embedded client, must be set before the first
// call.
type Client struct {
	// Client is the embedded gomemcache client. Do not set its DialContext, which this package uses; set the
	// DialContext field below instead.
	*memcache.Client

	// DialContext, if not nil, connects to a controller instead of net.Dialer. The network is
	// "tcp" or "unix". A connection that is neither a *tls.Conn nor a syscall.Conn is not
	// checked before it is reused, so the first request after a restart may end in a LostError.
	DialContext func(ctx context.Context, network, address string) (net.Conn, error)

	// Access is for controllers that use TLS or require a login.
	Access Access

	controllers *controllers

	mu   sync.Mutex
	idle *rawConn // the last connection of Raw, if it can be reused
}

// New returns a client for the given controllers, each "host:port", "unix:/path" or "/path",
// with "tls:" in front if it uses TLS. It does not connect yet; names are resolved at each
// dial. A lookup that takes longer than Timeout continues, and serves the next dial.
// Without controllers every operation returns memcache.ErrNoServers.
func New(servers ...string) *Client {
	c := &Client{controllers: &controllers{addrs: append([]string(nil), servers...)}}
	c.Client = memcache.NewFromSelector(c.controllers)
	c.Client.Timeout = DefaultTimeout
	c.Client.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
		// gomemcache's deadline is for one dial, and connect may need several.
		cn, err := c.connect(context.WithoutCancel(ctx))
		if err != nil {
			return nil, err // do not return cn: a nil *conn is not a nil net.Conn
		}
		return cn, nil
	}
	return c
}

// Controller returns the address of the controller in use, as given to New, or
// "" if there is none.
func (c *Client) Controller() string {
	if len(c.controllers.addrs) == 0 {
		return ""
	}
	return c.controllers.addrs[c.controllers.current.Load()]
}

// Close closes the idle connections. The Client may still be used.
func (c *Client) Close() error {
	c.setIdle(nil)
	return c.Client.Close()
}

func (c *Client) timeout() time.Duration {
	if c.Timeout > 0 {
		return c.Timeout
	}
	return memcache.DefaultTimeout // as gomemcache does
}

// connect dials the current controller and, if that fails, the following ones. It dials each controller once,
// for at most Timeout. Any operation may switch controllers here, even a write, because nothing has been sent
// yet.
func (c *Client) connect(ctx context.Context) (*conn, error) {
	at := c.controllers.current.Load()
	var failures []string
	for range c.controllers.addrs {
		nc, err := c.dial(ctx, c.controllers.addrs[at])
		if err == nil {
			return &conn{Conn: nc, client: c, at: at}, nil
		}
		var login *LoginError
		if errors.Is(err, context.Canceled) || errors.As(err, &login) {
			return nil, err // a cancellation or a rejected login is not a failure of the controller
		}
		failures = append(failures, err.Error())
		c.controllers.failed(at)
		at = c.controllers.after(at)
	}
	if failures == nil {
		return nil, memcache.ErrNoServers
	}
	return nil, fmt.Errorf("%w: %s", ErrUnreachable, strings.Join(failures, "; "))
}

func (c *Client) dial(ctx context.Context, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout())
	defer cancel()
	if c.DialContext == nil {
		return c.Access.Dial(ctx, addr)
	}
	return c.Access.DialWith(ctx, c.DialContext, addr)
}

// ErrorLine returns the line with which the server rejected the operation that failed with err:
// ERROR, CLIENT_ERROR or SERVER_ERROR, with its text. It returns false for any other err.
//
// gomemcache exposes the line only inside its errors, in one of three forms.
func ErrorLine(err error) (line string, ok bool) {
	if err == nil {
		return "", false
	}
	var refused errorLine
	var number *strconv.NumError
	text := err.Error()
	switch {
	case errors.As(err, &refused):
		return string(refused), true
	case errors.As(err, &number): // incr and decr tried to parse the line as a number
		line = number.Num
	case strings.HasPrefix(text, "memcache: client error: "):
		line = "CLIENT_ERROR " + text[len("memcache: client error: "):]
	case strings.HasPrefix(text, "memcache: unexpected"): // ... line ...: "<line>"
		if i := strings.LastIndex(text, ` "`); i >= 0 {
			line, _ = strconv.Unquote(text[i+1:])
		}
	}
	line = strings.TrimRight(line, "\r\n")
	return line, isErrorLine(line)
}

// errorLine is an error response of the server, as Raw returns it.
type errorLine string

func (r errorLine) Error() string { return string(r) }

func isErrorLine(line string) bool {
	return strings.HasPrefix(line, "ERROR") || // "ERROR Too many open connections"
		strings.HasPrefix(line, "CLIENT_ERROR") || strings.HasPrefix(line, "SERVER_ERROR")
}
