package kvtest

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/attunekv/attune/kvadapter"
)

// ResolveWith has the names of servers looked up by r, and at once when the next call is
// made.
func ResolveWith(b kvadapter.Backend, r *net.Resolver) {
	b.(interface{ ResolveWith(*net.Resolver) }).ResolveWith(r)
}

// NameServer answers each question with the same addresses.
type NameServer struct {
	addrs   atomic.Pointer[[]netip.Addr] // nil: it fails
	serving sync.WaitGroup
}

// Lead sets the addresses of all names.
func (n *NameServer) Lead(to ...string) {
	var addrs []netip.Addr
	for _, addr := range to {
		addrs = append(addrs, netip.MustParseAddr(addr))
	}
	n.addrs.Store(&addrs)
}

// Fail makes lookups fail until the next Lead.
func (n *NameServer) Fail() { n.addrs.Store(nil) }

// Wait returns when all connections of its resolvers have ended.
func (n *NameServer) Wait() { n.serving.Wait() }

// Resolver returns a resolver that asks n.
func (n *NameServer) Resolver() *net.Resolver {
	return &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		here, there := net.Pipe()
		n.serving.Go(func() { defer there.Close(); n.serve(there) })
		return here, nil
	}}
}

// serve answers as over TCP: each message has its length in front.
func (n *NameServer) serve(nc net.Conn) {
	for {
		var head [2]byte
		if _, err := io.ReadFull(nc, head[:]); err != nil {
			return
		}
		ask := make([]byte, binary.BigEndian.Uint16(head[:]))
		if _, err := io.ReadFull(nc, ask); err != nil {
			return
		}
		end := 12
		for ask[end] != 0 {
			end += 1 + int(ask[end])
		}
		question := ask[12 : end+5]
		reply := append(append([]byte(nil), ask[:2]...), 0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0)
		reply = append(reply, question...)
		addrs := n.addrs.Load()
		switch {
		case addrs == nil:
			reply[3] |= 2 // server failure
		case ask[end+2] == 1: // A, and no other kind
			reply[7] = byte(len(*addrs))
			for _, addr := range *addrs {
				reply = append(reply, 0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4)
				reply = append(reply, addr.AsSlice()...)
			}
		}
		if _, err := nc.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(reply))), reply...)); err != nil {
			return
		}
	}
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
func ResolveToBoth(t *testing.T, b kvadapter.Backend) *NameServer {
	names := new(NameServer)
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
