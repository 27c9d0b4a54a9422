package simcache_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/storetest"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simcache"
	"github.com/attunekv/attune/test/simnet"
)

// open starts a server, and opens the real adapter for it. The caller closes the adapter.
func open(t *testing.T, o simcache.Options) (*simcache.Server, kvadapter.Backend) {
	n := simnet.New(0)
	s := simcache.Start(n, netip.MustParseAddr("127.9.2.1"), o)
	t.Cleanup(s.Kill)
	host := n.Client(netip.MustParseAddr("127.9.0.1"))
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return host.Dial(ctx, addr) }
	b, err := kvadapter.Open("memcached://"+s.String()+"?timeout=10s", kvadapter.Dial(dial))
	if err != nil {
		t.Fatal(err)
	}
	return s, b
}

func TestConformance(t *testing.T) {
	attunetest.Slow(t)
	storetest.Run(t, func(t *testing.T) kvadapter.Backend {
		_, b := open(t, simcache.Options{Memory: 1 << 30})
		return b
	}, storetest.Options{MaxValue: 900 << 10})
}

// A proxy does not know md.
func TestConditionalDeleteBehindAProxy(t *testing.T) {
	deleteOnACondition(t, simcache.Options{Proxy: true})
}

func deleteOnACondition(t *testing.T, o simcache.Options) {
	_, b := open(t, o)
	defer b.Close()
	w := kvadapter.Write{Key: storetest.Key("k"), Record: kvadapter.Record{Stamp: kvadapter.Stamp{Version: 1}}, UpTo: 1}
	for _, want := range []error{nil, kvadapter.ErrNotFound} {
		if err := kvadapter.WriteOne(t.Context(), b, w); err != nil {
			t.Fatal(err)
		}
		if _, err := b.Get(t.Context(), w.Key, nil); !errors.Is(err, want) {
			t.Fatalf("Get: %v, want %v", err, want)
		}
		w.Kind = kvadapter.Delete
	}
}

func TestFaults(t *testing.T) {
	for name, c := range map[string]struct {
		fault             func(*simcache.Server)
		want              error
		resets, evictions int64
	}{
		"restart": {fault: (*simcache.Server).Restart, want: kvadapter.ErrNotFound, resets: 1},
		"flush":   {fault: (*simcache.Server).Flush, want: kvadapter.ErrNotFound, resets: 1},
		"kill":    {fault: (*simcache.Server).Kill, want: kvadapter.ErrUnavailable},
		"loss":    {fault: func(s *simcache.Server) { s.Lose(s.Keys()...) }, want: kvadapter.ErrNotFound},
		"lag":     {fault: func(s *simcache.Server) { s.SetLag(time.Minute) }, want: kvadapter.ErrUnavailable},
		// A MiB has 230 chunks of 4,544 bytes.
		"full":     {fault: func(s *simcache.Server) { s.Fill("other", 229, 4000) }},
		"overfull": {fault: func(s *simcache.Server) { s.Fill("other", 230, 4000) }, want: kvadapter.ErrNotFound, evictions: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, b := open(t, simcache.Options{Memory: 1 << 20})
				defer b.Close()
				key := storetest.Key("k")
				if err := b.Put(t.Context(), key, kvadapter.Record{Value: make([]byte, 4000)}); err != nil {
					t.Fatal(err)
				}
				before, _ := b.(kvadapter.Managed).Measure(t.Context(), 0)
				c.fault(s)
				if _, err := b.Get(t.Context(), key, nil); !errors.Is(err, c.want) {
					t.Errorf("Get: %v, want %v", err, c.want)
				}
				if m, _ := b.(kvadapter.Managed).Measure(t.Context(), 0); m.Resets-before.Resets != c.resets || m.Evictions != c.evictions {
					t.Errorf("Measure: %+v, want %d resets and %d evictions", m, c.resets, c.evictions)
				}
			})
		})
	}
}

func TestEveryReleaseDeletesOnACondition(t *testing.T) {
	for _, release := range simcache.Releases {
		t.Run(release, func(t *testing.T) { deleteOnACondition(t, simcache.Options{Release: release}) })
	}
}
