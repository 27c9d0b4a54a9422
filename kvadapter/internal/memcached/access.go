package memcached

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"time"

	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/internal/files/userinput"
	"github.com/attunekv/attune/internal/transport/address"
	"github.com/attunekv/attune/internal/transport/rawio"
)

// memcachedAccess holds the TLS and SASL settings that the servers require of a connection.
type memcachedAccess struct {
	tls          *tlsfiles.Files // nil: plain text
	user         string          // empty: no login
	textLogin    bool            // the login is that of the text protocol, and not SASL PLAIN
	passwordFile string          // read for each connection, so that the password can be changed
}

func (s *memcachedServer) TLSFiles() (tlsfiles.Names, bool) { return s.options.Files, s.options.TLS }

// denied is the error for a failed TLS handshake or login. The server may still be up.
type denied string

func (d denied) Error() string { return string(d) }

// Handshake sets up TLS and the login on a new connection to the first server, within the deadline of ctx. It closes nc if
// that fails.
func (m *Store) Handshake(ctx context.Context, nc net.Conn) (net.Conn, error) {
	return m.Current().servers[0].handshake(ctx, nc)
}

// handshake sets up TLS and the login on nc, within the deadline of ctx. It closes nc if that fails.
func (s *memcachedServer) handshake(ctx context.Context, nc net.Conn) (_ net.Conn, err error) {
	defer func() {
		if err != nil {
			nc.Close()
		}
	}()
	if deadline, ok := ctx.Deadline(); ok {
		_ = nc.SetDeadline(deadline) // cannot fail on an open connection
		defer func() { _ = nc.SetDeadline(time.Time{}) }()
	}
	in := nc
	if s.access.tls != nil {
		in, err = s.startTLS(ctx, nc)
		if err != nil {
			return nil, err
		}
	}
	if s.access.user == "" {
		return in, nil
	}
	password, err := userinput.Word(s.access.passwordFile)
	if err != nil {
		return nil, denied(fmt.Sprintf("no password: %v", err))
	}
	if s.access.textLogin {
		err = s.authenticateInText(in, password)
	} else {
		err = s.authenticate(in, password)
		in = newBinaryConn(in)
	}
	if err != nil {
		return nil, err
	}
	return in, nil
}

// startTLS performs the TLS handshake on nc.
func (s *memcachedServer) startTLS(ctx context.Context, nc net.Conn) (net.Conn, error) {
	server, _ := address.ParseTCP(s.Addr) // a Unix socket has no host
	config := s.access.tls.Client(cmp.Or(string(server.Host()), "localhost"))
	config.DynamicRecordSizingDisabled = true // see pipeTLSBuffer
	recorder := &firstBytesConn{Conn: rawio.Conn(nc)}
	conn := tls.Client(recorder, config)
	err := conn.HandshakeContext(ctx)
	var plain tls.RecordHeaderError
	switch {
	case errors.As(err, &plain) && bytes.HasPrefix(recorder.text, tooManyConns):
		s.slots.backOff()
		return nil, errTooManyConns
	case errors.As(err, &plain):
		return nil, denied("it does not speak TLS: use memcached:// or start it with -Z")
	case errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded):
		return nil, denied("no TLS within the timeout: does it speak TLS?")
	case err != nil && ctx.Err() == nil:
		return nil, denied(fmt.Sprintf("no TLS: %v", err))
	case err != nil:
		return nil, err
	}
	return &tlsConn{conn}, nil
}

// firstBytesConn is a connection that records the first bytes that are read from it.
type firstBytesConn struct {
	net.Conn
	text []byte
}

// Read implements net.Conn.
func (o *firstBytesConn) Read(p []byte) (int, error) {
	n, err := o.Conn.Read(p)
	if missing := len(tooManyConns) - len(o.text); missing > 0 {
		o.text = append(o.text, p[:min(n, missing)]...)
	}
	return n, err
}

// NetConn returns the underlying connection.
func (o *firstBytesConn) NetConn() net.Conn { return o.Conn }

// tlsConn closes without close_notify, which would block if the server does not read.
type tlsConn struct{ *tls.Conn }

func (c *tlsConn) Close() error { return c.NetConn().Close() }

// memcachedSocket returns the underlying TCP connection, or nil.
func memcachedSocket(c net.Conn) *net.TCPConn {
	for {
		c = rawio.Unwrap(c)
		inner, ok := c.(interface{ NetConn() net.Conn })
		if !ok {
			tcp, _ := c.(*net.TCPConn)
			return tcp
		}
		c = inner.NetConn()
	}
}

// authenticate logs in with SASL PLAIN, which memcached supports in its binary protocol only.
func (s *memcachedServer) authenticate(nc net.Conn, password string) error {
	request := appendBinaryHead(nil, binaryAuth, len("PLAIN"), 0, len(s.access.user)+len(password)+2, 0)
	request = append(request, "PLAIN\x00"...)
	request = append(append(append(request, s.access.user...), 0), password...)
	if _, err := nc.Write(request); err != nil {
		return err
	}
	var head [binaryHead]byte
	if n, err := io.ReadFull(nc, head[:]); err != nil && !bytes.HasPrefix(head[:n], tooManyConns[:5]) {
		return err
	}
	if bytes.HasPrefix(tooManyConns, head[:5]) {
		s.slots.backOff()
		return errTooManyConns
	}
	if head[0] != binaryAnswer || head[1] != binaryAuth {
		return denied("it does not speak memcached's binary protocol, which SASL requires")
	}
	text := make([]byte, min(binary.BigEndian.Uint32(head[8:]), 1<<10))
	if _, err := io.ReadFull(nc, text); err != nil {
		return err
	}
	switch status := binary.BigEndian.Uint16(head[6:]); status {
	case 0:
		return nil
	case binaryUnknown:
		return denied("it has no SASL: start it with -S, or leave out the user")
	default:
		return denied(fmt.Sprintf("it rejects user %s or the password in %s (%s)", s.access.user, s.access.passwordFile, strings.TrimSpace(printableText(text))))
	}
}

// authenticateInText logs in with a set, as memcached -Y requires. The item has expired, so a server without logins does not
// keep the password. No error quotes the response, which might repeat the password.
func (s *memcachedServer) authenticateInText(nc net.Conn, password string) error {
	login := s.access.user + " " + password
	if _, err := fmt.Fprintf(nc, "set attune:login 0 -1 %d\r\n%s\r\n", len(login), login); err != nil {
		return err
	}
	line, err := bufio.NewReader(nc).ReadSlice('\n') // nothing follows the response
	switch {
	case hungUp(err):
		return denied("it closes the connection at a login in the text protocol: write memcacheds:// if it requires TLS; SASL (memcached -S) cannot be used here")
	case err != nil:
		return err
	case bytes.HasPrefix(line, tooManyConns):
		s.slots.backOff()
		return errTooManyConns
	case string(line) != "STORED"+lineEnd:
		return denied(fmt.Sprintf("it rejects user %s or the password in %s", s.access.user, s.access.passwordFile))
	}
	return nil
}

// printableText makes a server's text fit on one line.
func printableText(b []byte) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f {
			return ' '
		}
		return r
	}, string(b[:min(len(b), 80)]))
}
