package memcached

import (
	"bufio"
	"context"
	"sync"
)

// ownConn is a connection to memcached that gomemcache does not manage.
type ownConn struct {
	*memcachedConn
	in      *bufio.Reader
	request []byte // reused
}

// connPool has the ownConns of a server for one purpose. Its users bound their number.
type connPool struct {
	server *memcachedServer
	dial   func(context.Context) (*memcachedConn, error)
	buffer int // bytes of the read buffer

	mu   sync.Mutex
	idle []*ownConn // guarded by mu
}

// use calls exchange with the connection that was used last, or with a new one. ctx bounds only the dialling. After an
// error the connection is closed.
func (p *connPool) use(ctx context.Context, exchange func(*ownConn) error) error {
	c := p.take()
	if c == nil {
		nc, err := p.server.dialWithin(ctx, p.dial)
		if err != nil {
			return err
		}
		c = &ownConn{memcachedConn: nc, in: bufio.NewReaderSize(nc, p.buffer)}
	}
	err := exchange(c)
	p.mu.Lock()
	reusable := err == nil && c.in.Buffered() == 0 && !p.server.retired.Load() // extra data would pass for the next response
	if reusable {
		p.idle = append(p.idle, c)
	}
	p.mu.Unlock()
	if !reusable {
		_ = c.Close() // nothing is left to send
	}
	return err
}

func (p *connPool) take() *ownConn {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == 0 {
		return nil
	}
	c := p.idle[len(p.idle)-1]
	p.idle = p.idle[:len(p.idle)-1]
	return c
}

func (p *connPool) closeIdle() {
	for c := p.take(); c != nil; c = p.take() {
		_ = c.Close() // nothing is left to send
	}
}
