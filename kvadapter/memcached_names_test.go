package kvadapter_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/attunekv/attune/internal/tests/attunetest"
	"github.com/attunekv/attune/internal/tools/testbed"
	"github.com/attunekv/attune/kvadapter"
)

// nameServer answers each question with the same addresses.
type nameServer struct {
	addrs   atomic.Pointer[[]netip.Addr] // nil: it fails
	serving sync.WaitGroup
}

func (n *nameServer) lead(to ...string) {
	var addrs []netip.Addr
	for _, addr := range to {
		addrs = append(addrs, netip.MustParseAddr(addr))
	}
	n.addrs.Store(&addrs)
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

// TestMemcachedNameMoves has the name of a server lead to another one while the first
// lives on, under load: no call fails, and soon all go to the other.
func TestMemcachedNameMoves(t *testing.T) {
	first := startFake(t)
	addr, port := secondLoopback(t, first.addr)
	second := &fakeMemcached{t: t, addr: addr}
	second.Start()
	t.Cleanup(second.Kill)

	var names nameServer
	t.Cleanup(names.serving.Wait)
	names.lead("127.0.0.1")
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
	names.addrs.Store(nil)
	kvadapter.ResolveWith(b, nil)
	attunetest.Eventually(t, "the first still gets records when the name cannot be looked up", func() bool { return has(first) })
	names.lead("127.0.0.2")
	kvadapter.ResolveWith(b, nil)
	attunetest.Eventually(t, "the second has records, and the first gets none", func() bool { return has(second) && !has(first) })
	close(stop)
	calls.Wait()
	if has(first) {
		t.Error("the first got records after the second did alone")
	}
}

// secondLoopback returns 127.0.0.2 with the port of addr, and that port.
func secondLoopback(t *testing.T, addr string) (second, port string) {
	_, port, _ = net.SplitHostPort(addr)
	probe, err := net.Listen("tcp", "127.0.0.2:"+port)
	if err != nil {
		t.Skip("this machine has one loopback address: ", err)
	}
	defer probe.Close()
	return probe.Addr().String(), port
}

// resolveToBoth gives the server's name of b both loopback addresses.
func resolveToBoth(t *testing.T, b kvadapter.Backend) *nameServer {
	names := new(nameServer)
	names.lead("127.0.0.1", "127.0.0.2")
	kvadapter.ResolveWith(b, names.resolver())
	return names
}

// readsItsWrites writes some records and reads them back. Writes and reads do not all use the same connection.
func readsItsWrites(ctx context.Context, b kvadapter.Backend, prefix string) error {
	for i := range 20 {
		key := fmt.Sprint(prefix, i)
		if err := b.Put(ctx, mkey(key), mrec(1, "v")); err != nil {
			return err
		}
		if err := errors.Join(get2(ctx, b, key)...); err != nil {
			return err
		}
	}
	return nil
}

func TestMemcachedNameWithSeveralAddresses(t *testing.T) {
	first := startFake(t)
	addr, port := secondLoopback(t, first.addr)
	second := &fakeMemcached{t: t, addr: addr}
	second.Start()
	t.Cleanup(second.Kill)
	b := openMemcached(t, "cache.example.:"+port, "?timeout=2m")
	names := resolveToBoth(t, b)
	mustPut(t, b, "k", mrec(1, "v"))
	names.lead("127.0.0.2", "127.0.0.1") // before the connection for reads is made
	if err := readsItsWrites(t.Context(), b, "before"); err != nil {
		t.Fatal(err)
	}
	first.Kill()
	attunetest.Eventually(t, "the second server is used", func() bool { return readsItsWrites(t.Context(), b, "after") == nil })
}

// An upgrade must find the records on the server that earlier releases have used.
func TestMemcachedNameUsesTheFirstAddressOfTheResolver(t *testing.T) {
	addr, port := secondLoopback(t, startFake(t).addr)
	preferred := &fakeMemcached{t: t, addr: addr}
	preferred.Start()
	t.Cleanup(preferred.Kill)
	b := openMemcached(t, "cache.example.:"+port, "?timeout=2m")
	resolveToBoth(t, b).lead("127.0.0.2", "127.0.0.1")
	mustPut(t, b, "k", mrec(1, "v"))
	preferred.mu.Lock()
	defer preferred.mu.Unlock()
	if len(preferred.items) == 0 {
		t.Error("the server at the first address has no record")
	}
}

func TestValkeyNameWithSeveralAddresses(t *testing.T) {
	first := attunetest.StartValkey(t)
	addr, port := secondLoopback(t, first.Addr)
	path, err := testbed.FindValkey()
	if err != nil {
		t.Fatal(err)
	}
	second, err := testbed.StartValkey(path, addr, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = second.Kill() })
	b := openValkey(t, "valkey://cache.example.:"+port+"?timeout=2m")
	names := resolveToBoth(t, b)
	for i := range 4 {
		attunetest.Eventually(t, "it reads its writes", func() bool { return readsItsWrites(t.Context(), b, fmt.Sprint(i)) == nil })
		names.lead("127.0.0.2", "127.0.0.1")
		if _, err := first.Do("CLIENT KILL TYPE normal"); err != nil {
			t.Fatal(err)
		}
	}
	if size, err := second.Do("DBSIZE"); err != nil || strings.Trim(size, ":\r\n") != "0" {
		t.Fatalf("the second server has %q keys, %v", size, err)
	}
	if _, err := first.Do("REPLICAOF 127.0.0.2 " + port); err != nil {
		t.Fatal(err)
	}
	attunetest.Eventually(t, "it has left the replica", func() bool { return readsItsWrites(t.Context(), b, "after") == nil })
}

func get2(ctx context.Context, b kvadapter.Backend, key string) []error {
	_, one := b.Get(ctx, mkey(key), nil)
	_, errs := multi(ctx, b, key)
	return append(errs, one)
}
