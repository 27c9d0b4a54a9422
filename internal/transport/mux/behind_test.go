package mux

import (
	"net"
	"testing"
	"testing/synctest"
)

// steppedConn is a connection whose reads return when the test says so.
type steppedConn struct {
	net.Conn
	returns chan struct{}
}

func (c steppedConn) Read([]byte) (int, error) {
	<-c.returns
	return 1, nil
}

func TestSocketIsBehindUntilTheReadOfItsInputHasReturned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn := steppedConn{returns: make(chan struct{})}
		defer close(conn.returns)
		s := &Socket{Conn: conn, plain: conn}
		expect := func(when string, hasInput, want bool) {
			t.Helper()
			synctest.Wait()
			if have := s.isBehind(func(net.Conn) bool { return hasInput }); have != want {
				t.Errorf("%s: behind is %v", when, have)
			}
		}
		go s.Read(nil)
		expect("while a read waits", false, false)
		expect("when input has arrived", true, true)
		expect("when the read has taken the input", false, true)
		conn.returns <- struct{}{}
		expect("between two reads", false, true)
		go s.Read(nil)
		expect("while the next read waits", false, false)
		conn.returns <- struct{}{}
		expect("when input arrives between two reads", true, true)
		go s.Read(nil)
		expect("when the next read has taken that input", false, true)
	})
}
