package kvadapter_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/attunekv/attune/internal/tests/attunetest"
	"github.com/attunekv/attune/kvadapter"
)

// nameServer answers each question with one address.
type nameServer struct {
	addr    atomic.Pointer[netip.Addr] // nil: it fails
	serving sync.WaitGroup
}

func (n *nameServer) resolver() *net.Resolver {
	return &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		here, there := net.Pipe()
		n.serving.Go(func() { defer there.Close(); n.serve(there) })
		return here, nil
	}}
}

// serve answers as over TCP: each message has its length in front.
func (n *nameServer) serve(nc net.Conn) {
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
		switch addr := n.addr.Load(); {
		case addr == nil:
			reply[3] |= 2 // server failure
		case ask[end+2] == 1: // A, and no other kind
			reply[7] = 1
			reply = append(reply, 0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4)
			reply = append(reply, addr.AsSlice()...)
		}
		if _, err := nc.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(reply))), reply...)); err != nil {
			return
		}
	}
}

// TestMemcachedNameMoves has the name of a server lead to another one while the first
// lives on, under load: no call fails, and soon all go to the other.
func TestMemcachedNameMoves(t *testing.T) {
	first := startFake(t)
	_, port, _ := net.SplitHostPort(first.addr)
	probe, err := net.Listen("tcp", "127.0.0.2:"+port)
	if err != nil {
		t.Skip("this machine has one loopback address: ", err)
	}
	probe.Close()
	second := &fakeMemcached{t: t, addr: probe.Addr().String()}
	second.Start()
	t.Cleanup(second.Kill)

	var names nameServer
	t.Cleanup(names.serving.Wait)
	lead := func(addr string) { ip := netip.MustParseAddr(addr); names.addr.Store(&ip) }
	lead("127.0.0.1")
	b := openMemcached(t, "cache.example.:"+port, "?timeout=2m")
	kvadapter.ResolveWith(b, names.resolver())

	stop := make(chan struct{})
	var calls sync.WaitGroup
	for i := range 4 {
		calls.Go(func() {
			key := fmt.Sprint(i)
			for {
				select {
				case <-stop:
					return
				default:
				}
				if err := b.Put(t.Context(), mkey(key), mrec(1, "v")); err != nil {
					t.Error(err)
					return
				}
				for _, err := range get2(t.Context(), b, key) {
					if err != nil && err != kvadapter.ErrNotFound {
						t.Error(err)
						return
					}
				}
			}
		})
	}
	has := func(f *fakeMemcached) bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		defer clear(f.items)
		return len(f.items) > 0
	}
	attunetest.Eventually(t, "the first has records", func() bool { return has(first) })
	names.addr.Store(nil)
	kvadapter.ResolveWith(b, nil)
	attunetest.Eventually(t, "the first still gets records when the name cannot be looked up", func() bool { return has(first) })
	lead("127.0.0.2")
	kvadapter.ResolveWith(b, nil)
	attunetest.Eventually(t, "the second has records, and the first gets none", func() bool { return has(second) && !has(first) })
	close(stop)
	calls.Wait()
	if has(first) {
		t.Error("the first got records after the second did alone")
	}
}

func get2(ctx context.Context, b kvadapter.Backend, key string) []error {
	_, one := b.Get(ctx, mkey(key), nil)
	_, errs := multi(ctx, b, key)
	return append(errs, one)
}
