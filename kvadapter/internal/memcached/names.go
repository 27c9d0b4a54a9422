package memcached

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/internal/servers/serveraddr"
)

// lookUpEvery is the interval between DNS lookups of a server's name while the server is in use.
const lookUpEvery = 5 * time.Second

// errMoved ends a connection before its next request.
var errMoved = errors.New("the server's name has another address")

// memcachedNames detects that a server's name resolves to a new address while the old one still
// responds. Each connection is then replaced before its next request.
type memcachedNames struct {
	dialer  serveraddr.Dialer
	dial    dialFunc     // see Options.Dial; if set, no name is looked up
	next    atomic.Int64 // next lookup, unix nanoseconds
	looking atomic.Bool
}

// ResolveWith is for tests. It has the names of the current servers looked up by r, unless they have a resolver already,
// and at once when the next call is made.
func (m *Store) ResolveWith(r *net.Resolver) {
	for _, s := range m.Current().servers {
		if s.names.dialer.Names.DNS == nil {
			s.names.dialer.Names.DNS = r
		}
		s.names.next.Store(1)
	}
}

// lookUp starts a DNS lookup if one is due.
func (s *memcachedServer) lookUp(now time.Time) {
	n := &s.names
	next := n.next.Load()
	if now.UnixNano() < next || !n.next.CompareAndSwap(next, now.Add(lookUpEvery).UnixNano()) || next == 0 {
		return
	}
	if !n.dialer.UsesName() {
		return
	}
	s.Tasks.Run(&n.looking, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, lookUpEvery)
		defer cancel()
		n.dialer.Refresh(ctx, s.Addr)
	})
}
