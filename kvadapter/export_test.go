package kvadapter

import (
	"context"
	"net"
)

// ResolveWith has the names of servers looked up by r, and at once when the next call is
// made.
func ResolveWith(b Backend, r *net.Resolver) {
	if v, ok := b.(*valkeyStore); ok {
		site := v.Current()
		site.dialerOf(site.options.servers).Resolver = r
		return
	}
	for _, s := range b.(*memcached).Current().servers {
		if s.names.dialer.Resolver == nil {
			s.names.dialer.Resolver = r
		}
		s.names.next.Store(1)
	}
}

// WriteOne executes a single write, with its Keep and Renew.
func WriteOne(ctx context.Context, b Batcher, w Write) error {
	var err [1]error
	b.WriteMulti(ctx, []Write{w}, err[:])
	return err[0]
}
