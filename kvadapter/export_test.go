package kvadapter

import "net"

// ResolveWith has the names of servers looked up by r, and at once when the next call is
// made.
func ResolveWith(b Backend, r *net.Resolver) {
	for _, s := range b.(*memcached).current().servers {
		if s.names.resolver == nil {
			s.names.resolver = r
		}
		s.names.next.Store(1)
	}
}

// WriteOne executes a single write, with its Keep and Renew.
var WriteOne = writeOne
