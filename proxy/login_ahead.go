package proxy

import (
	"bytes"
	"net"
	"time"

	"github.com/attunekv/attune/proxy/upstream"
)

// sendWithLogin sends a login, if there is one, and any reads in one write, and waits for the response to the login. After an error, the link must be closed.
func (l *link) sendWithLogin(as upstream.Login, segments [][]byte) error {
	l.owesLogin = false
	_, err := l.to.LogIn(l.wait.ctx, loginAhead{l.conn.Conn, l, segments}, as)
	return err
}

// loginAhead is a link as its login uses it. The link keeps the control of its deadlines, and of its end.
type loginAhead struct {
	net.Conn
	link     *link
	requests [][]byte
}

func (c loginAhead) Write(login []byte) (int, error) {
	c.link.send(append([][]byte{bytes.Clone(login)}, c.requests...))
	return len(login), nil
}

func (c loginAhead) Read(b []byte) (int, error) {
	in := &c.link.in
	if len(in.bytes()) == 0 {
		if err := in.fill(c.link); err != nil {
			return 0, err
		}
	}
	if isRefusal(in.bytes()) {
		return 0, errTooManyConnections
	}
	return copy(b, in.take(min(len(b), len(in.bytes())))), nil
}

func (loginAhead) SetDeadline(time.Time) error { return nil }
func (loginAhead) Close() error                { return nil }
