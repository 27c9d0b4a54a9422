package memcached

import (
	"context"
	"errors"
	"io"
	"syscall"
	"time"

	"github.com/attunekv/attune/kvadapter/internal/base"
)

// sideConn is a server's connection for statistics and for probes of records. They take no connection from clients,
// and do not count in the server's health or latency: a proxy may close the connection because of them.
// A large or conditional write uses it if no other file is to be had.
type sideConn struct {
	connPool
	turn chan struct{} // capacity 1: held while the connection is in use
}

// proxyPause is how long a command is not sent again to a server that does not know it.
const proxyPause = 5 * time.Minute

// callAside runs an exchange that is safe to repeat on the side connection. explainAside converts its error.
func (s *memcachedServer) callAside(ctx context.Context, exchange func(*ownConn) error) error {
	select {
	case s.side.turn <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer func() { <-s.side.turn }()
	if err := s.RejectIfDown(0); err != nil {
		return err
	}
	waiter := slotWaiter{server: s}
	defer waiter.end()
	start := time.Now()
	s.lookUp(start)
	for ctx.Err() == nil {
		switch err := s.exchangeAside(ctx, exchange); {
		case diedIdle(err): // the next connection is new, so this happens once
		case errors.Is(err, errTooManyConns) && time.Since(start) < s.timeout:
			waiter.wait()
		default:
			return err
		}
	}
	return context.Cause(ctx)
}

// exchangeAside is one attempt of callAside. exchange must send one request, or one batch of requests.
func (s *memcachedServer) exchangeAside(ctx context.Context, exchange func(*ownConn) error) error {
	return s.side.use(ctx, func(c *ownConn) error {
		stop := context.AfterFunc(ctx, func() { c.Conn.Close() })
		err := exchange(c)
		if !stop() {
			return context.Cause(ctx)
		}
		return err
	})
}

func (s *memcachedServer) dialAside(ctx context.Context) (*memcachedConn, error) {
	nc, err := s.connect(ctx)
	if err != nil {
		return nil, err
	}
	return s.timed(ctx, nc), nil
}

// explainAside converts an error of callAside to one that the Managed interface specifies.
func (s *memcachedServer) explainAside(ctx context.Context, err error) error {
	switch {
	case err == nil || errors.Is(err, base.ErrUnavailable):
		return err
	case ctx.Err() != nil:
		return context.Cause(ctx)
	}
	return s.explain(err)
}

// hungUp reports whether the server closed the connection, as twemproxy does for a command that it does not know.
func hungUp(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrClosedPipe) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}
