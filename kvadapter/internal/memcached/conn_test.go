package memcached

import (
	"errors"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// rejected is a connection that the server has reset.
type rejected struct{ net.Conn }

func (rejected) Write([]byte) (int, error) { return 0, syscall.EPIPE }

// The reason for a failed write is found, however long a busy machine takes to read it.
func TestRejectionIsReadAfterAFailedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer far.Close()
		time.AfterFunc(time.Second, func() { _, _ = far.Write(tooManyConns) })
		c := &memcachedConn{Conn: rejected{near}, server: new(memcachedServer)}
		if _, err := c.Write([]byte("version\r\n")); !errors.Is(err, errTooManyConns) {
			t.Error(err)
		}
	})
}
