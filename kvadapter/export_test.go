package kvadapter

import (
	"context"
	"net"
)

// ResolveWith has the names of servers looked up by r, and at once when the next call is
// made.
func ResolveWith(b Backend, r *net.Resolver) {
	b.(interface{ ResolveWith(*net.Resolver) }).ResolveWith(r)
}

// WriteOne executes a single write, with its Keep and Renew.
func WriteOne(ctx context.Context, b Batcher, w Write) error {
	var err [1]error
	b.WriteMulti(ctx, []Write{w}, err[:])
	return err[0]
}
