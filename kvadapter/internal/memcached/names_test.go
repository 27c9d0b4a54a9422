package memcached_test

import (
	"fmt"
	"sync"
	"testing"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/fakedns"
)

// TestMemcachedNameMoves has the name of a server lead to another one while the first
// lives on, under load: no call fails, and soon all go to the other.
func TestMemcachedNameMoves(t *testing.T) {
	first := startFake(t)
	addr, port := kvtest.SecondLoopback(t, first.addr)
	second := &fakeMemcached{t: t, addr: addr}
	second.Start()
	t.Cleanup(second.Kill)

	var names fakedns.Server
	t.Cleanup(names.Wait)
	names.Lead("127.0.0.1")
	b := kvtest.OpenMemcached(t, "cache.example.:"+port, "?timeout=2m")
	kvtest.ResolveWith(b, names.Resolver())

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
				if err := b.Put(t.Context(), kvtest.Key(key), kvtest.Record(1, "v")); err != nil {
					t.Error(err)
					return
				}
				for _, err := range kvtest.GetBothWays(t.Context(), b, key) {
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
	names.Fail()
	kvtest.ResolveWith(b, nil)
	attunetest.Eventually(t, "the first still gets records when the name cannot be looked up", func() bool { return has(first) })
	names.Lead("127.0.0.2")
	kvtest.ResolveWith(b, nil)
	attunetest.Eventually(t, "the second has records, and the first gets none", func() bool { return has(second) && !has(first) })
	close(stop)
	calls.Wait()
	if has(first) {
		t.Error("the first got records after the second did alone")
	}
}

func TestMemcachedNameWithSeveralAddresses(t *testing.T) {
	first := startFake(t)
	addr, port := kvtest.SecondLoopback(t, first.addr)
	second := &fakeMemcached{t: t, addr: addr}
	second.Start()
	t.Cleanup(second.Kill)
	b := kvtest.OpenMemcached(t, "cache.example.:"+port, "?timeout=2m")
	names := kvtest.ResolveToBoth(t, b)
	kvtest.MustPut(t, b, "k", kvtest.Record(1, "v"))
	names.Lead("127.0.0.2", "127.0.0.1") // before the connection for reads is made
	if err := kvtest.ReadsItsWrites(t.Context(), b, "before"); err != nil {
		t.Fatal(err)
	}
	first.Kill()
	attunetest.Eventually(t, "the second server is used", func() bool { return kvtest.ReadsItsWrites(t.Context(), b, "after") == nil })
}

// An upgrade must find the records on the server that earlier releases have used.
func TestMemcachedNameUsesTheFirstAddressOfTheResolver(t *testing.T) {
	addr, port := kvtest.SecondLoopback(t, startFake(t).addr)
	preferred := &fakeMemcached{t: t, addr: addr}
	preferred.Start()
	t.Cleanup(preferred.Kill)
	b := kvtest.OpenMemcached(t, "cache.example.:"+port, "?timeout=2m")
	kvtest.ResolveToBoth(t, b).Lead("127.0.0.2", "127.0.0.1")
	kvtest.MustPut(t, b, "k", kvtest.Record(1, "v"))
	preferred.mu.Lock()
	defer preferred.mu.Unlock()
	if len(preferred.items) == 0 {
		t.Error("the server at the first address has no record")
	}
}
