package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/attunekv/attune/internal/transport/address"
	"github.com/attunekv/attune/internal/transport/lookup"
)

// maxReply limits the response to a login, in bytes.
const maxReply = 512

// Access configures TLS and logins.
type Access struct {
	// TLS returns the TLS configuration for an address that begins with "tls:". host is the name or IP of that
	// address. If TLS is nil, the server's certificate must be signed by a CA that the system trusts.
	TLS func(host string) (*tls.Config, error)
	// User and Password are sent on each new connection, with memcached's text authentication,
	// unless User is empty.
	User, Password string
	// SASL logs in by SASL PLAIN, for connections that speak the binary protocol.
	SASL bool
	// OnlyTLS rejects logins at addresses without tls:, where the password would cross the
	// network unencrypted.
	OnlyTLS bool
}

// LoginError is returned by an operation that was not executed because the server requires a
// login, and received none or a wrong one.
type LoginError struct {
	Server string
	User   string // empty if no user was given
	Reply  string // the server's response
}

func (e *LoginError) Error() string {
	if e.User == "" {
		return e.Server + " requires a login: " + e.Reply + " (commands take --user and --password-file)"
	}
	return fmt.Sprintf("%s rejects the login of user %q: %s", e.Server, e.User, e.Reply)
}

// Dial connects to a server, "host:port", "unix:/path" or "/path", with "tls:" in front if it
// uses TLS, and logs in.
func (a *Access) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if _, _, err := address.ParseServer(addr); err != nil {
		return nil, err
	}
	return a.DialWith(ctx, lookup.Dial, addr)
}

// DialWith is like Dial, but dial opens the connection. It gets an address that Dial would refuse as it is,
// with the network "tcp", as it may have names of its own.
func (a *Access) DialWith(ctx context.Context, dial func(ctx context.Context, network, address string) (net.Conn, error), addr string) (net.Conn, error) {
	server, secure, err := address.ParseServer(addr)
	network, target := server.Network(), server.Target()
	if err != nil {
		network, target = "tcp", strings.TrimPrefix(addr, address.TLSPrefix)
	}
	if a.User != "" && a.OnlyTLS && !secure {
		return nil, fmt.Errorf("%s has no TLS: the password is not sent there", addr)
	}
	nc, err := dial(ctx, network, target)
	if err != nil || (!secure && a.User == "") {
		return nc, err
	}
	raw := nc
	stop := context.AfterFunc(ctx, func() { raw.Close() })
	if secure {
		nc, err = a.encrypt(ctx, nc, network, target)
	}
	switch {
	case err != nil || a.User == "":
	case a.SASL:
		err = a.sasl(nc, addr)
	default:
		err = a.login(nc, addr)
	}
	if !stop() && (err == nil || errors.Is(err, net.ErrClosed)) {
		err = context.Cause(ctx)
	}
	if err != nil {
		raw.Close()
		if _, ok := errors.AsType[*LoginError](err); !ok {
			err = fmt.Errorf("%s: %w", addr, err)
		}
		return nil, err
	}
	return nc, nil
}

// encrypt performs the TLS handshake on nc and returns the TLS connection.
func (a *Access) encrypt(ctx context.Context, nc net.Conn, network, target string) (net.Conn, error) {
	host := "localhost"
	if network != "unix" {
		var err error
		host, _, err = net.SplitHostPort(target)
		if err != nil {
			return nil, err
		}
	}
	cfg := new(tls.Config)
	if a.TLS != nil {
		its, err := a.TLS(host)
		if err != nil {
			return nil, err
		}
		cfg = its.Clone()
	}
	if cfg.ServerName == "" {
		cfg.ServerName = host
	}
	secure := tls.Client(nc, cfg)
	err := secure.HandshakeContext(ctx)
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		err = fmt.Errorf("the server does not use TLS at this address, leave out tls: in front of it: %w", err)
	}
	return secure, err
}

// login sends the user and the password as the value of the first set on the connection. A server that requires
// no login stores that value as an item that has already expired. The proxy recognizes a login by this key.
func (a *Access) login(nc net.Conn, addr string) error {
	value := a.User + " " + a.Password
	if _, err := fmt.Fprintf(nc, "set attune:auth 0 -1 %d\r\n%s\r\n", len(value), value); err != nil {
		return err
	}
	// Read byte by byte, because the bytes after this line belong to the next reader of nc.
	var line []byte
	for b := make([]byte, 1); len(line) < maxReply && !bytes.HasSuffix(line, []byte("\n")); {
		if n, err := nc.Read(b); n == 0 && err != nil {
			return fmt.Errorf("no response to the login: %w", err)
		} else {
			line = append(line, b[:n]...)
		}
	}
	reply := strings.TrimRight(string(line), "\r\n")
	switch {
	case reply == "STORED":
		return nc.SetDeadline(time.Time{})
	case strings.HasPrefix(reply, "HTTP/"):
		return speaksHTTP(addr)
	case strings.HasPrefix(reply, "CLIENT_ERROR"):
		return &LoginError{Server: addr, User: a.User, Reply: reply}
	}
	return fmt.Errorf("unexpected response to the login: %q", reply)
}

// sasl logs in with SASL PLAIN over the binary protocol. The status "unknown command" counts as success,
// because a server that requires no login may not support the command.
func (a *Access) sasl(nc net.Conn, addr string) error {
	const request, reply, auth, unknown, mechanism = 0x80, 0x81, 0x21, 0x81, "PLAIN"
	body := mechanism + "\x00" + a.User + "\x00" + a.Password
	packet := make([]byte, 24, 24+len(body))
	packet[0], packet[1], packet[3] = request, auth, byte(len(mechanism))
	binary.BigEndian.PutUint32(packet[8:], uint32(len(body)))
	if _, err := nc.Write(append(packet, body...)); err != nil {
		return err
	}
	if _, err := io.ReadFull(nc, packet); err != nil {
		return fmt.Errorf("no response to the login: %w", err)
	}
	size := binary.BigEndian.Uint32(packet[8:])
	if packet[0] != reply || packet[1] != auth || size > maxReply {
		return fmt.Errorf("unexpected response to the login: %q", packet)
	}
	text := make([]byte, size)
	if _, err := io.ReadFull(nc, text); err != nil {
		return fmt.Errorf("no response to the login: %w", err)
	}
	if status := binary.BigEndian.Uint16(packet[6:]); status != 0 && status != unknown {
		return &LoginError{Server: addr, User: a.User, Reply: string(text)}
	}
	return nc.SetDeadline(time.Time{})
}

// speaksHTTP returns the error for a server that responds to a memcache request with HTTP.
func speaksHTTP(addr string) error {
	return fmt.Errorf("%s speaks HTTP, not memcache: if it is the admin address of a controller, use --admin %s", addr, addr)
}
