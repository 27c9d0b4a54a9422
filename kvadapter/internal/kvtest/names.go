package kvtest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"testing"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/test/fakedns"
)

// ResolveWith has the names of servers looked up by r, and at once when the next call is
// made.
func ResolveWith(b kvadapter.Backend, r *net.Resolver) {
	b.(interface{ ResolveWith(*net.Resolver) }).ResolveWith(r)
}

// SecondLoopback returns 127.0.0.2 with the port of addr, and that port.
func SecondLoopback(t *testing.T, addr string) (second, port string) {
	_, port, _ = net.SplitHostPort(addr)
	probe, err := net.Listen("tcp", "127.0.0.2:"+port)
	if err != nil {
		t.Skip("this machine has one loopback address: ", err)
	}
	defer probe.Close()
	return probe.Addr().String(), port
}

// ResolveToBoth gives the server's name of b both loopback addresses.
func ResolveToBoth(t *testing.T, b kvadapter.Backend) *fakedns.Server {
	names := new(fakedns.Server)
	names.Lead("127.0.0.1", "127.0.0.2")
	ResolveWith(b, names.Resolver())
	return names
}

// ReadsItsWrites writes some records and reads them back. Writes and reads do not all use the same connection.
func ReadsItsWrites(ctx context.Context, b kvadapter.Backend, prefix string) error {
	for i := range 20 {
		key := fmt.Sprint(prefix, i)
		if err := b.Put(ctx, Key(key), Record(1, "v")); err != nil {
			return err
		}
		if err := errors.Join(GetBothWays(ctx, b, key)...); err != nil {
			return err
		}
	}
	return nil
}

// GetBothWays returns the errors of a GetMulti and of a Get of key.
func GetBothWays(ctx context.Context, b kvadapter.Backend, key string) []error {
	_, one := b.Get(ctx, Key(key), nil)
	_, errs := GetMulti(ctx, b, key)
	return append(errs, one)
}
