package backendcheck

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simcache"
	"github.com/attunekv/attune/test/simnet"
)

// hosts is a Resolver with the addresses of each name.
type hosts map[string]string

func (h hosts) LookupNetIP(_ context.Context, _, host string) (addrs []netip.Addr, _ error) {
	for addr := range strings.FieldsSeq(h[host]) {
		addrs = append(addrs, netip.MustParseAddr(addr))
	}
	return addrs, nil
}

func open(t *testing.T, spec string, options ...kvadapter.Option) *kvadapter.Shards {
	b, err := kvadapter.OpenShards(spec, options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	return b
}

func TestANameWithSeveralAddressesIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dns := hosts{"pool": "127.0.0.1 127.0.0.2", "localhost": "127.0.0.1 127.0.1.1", "dual": "127.0.0.1 ::ffff:127.0.0.1 ::1"}
		b := open(t, "memcached://pool:1,pool:2,localhost:1,dual:1")
		core, logs := observer.New(zap.WarnLevel)
		var n Names
		go n.Run(t.Context(), zap.New(core), dns, b.ServerNames)
		time.Sleep(3 * lookUpEvery)
		if got := n.Warnings(); len(got) != 1 || !strings.Contains(got[0], "pool") || logs.Len() != 1 {
			t.Errorf("warnings %q, of which %d were logged", got, logs.Len())
		}
		if err := b.Fleet().Reconfigure("memcached://dual:1"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		if got := n.Warnings(); len(got) != 0 {
			t.Errorf("warnings after the change: %q", got)
		}
	})
}

func TestTheSeedOfAClusterMayHaveSeveralAddresses(t *testing.T) {
	for enabled, want := range map[string][]string{"no": {"localhost"}, "yes": nil} {
		args := []string{"--cluster-enabled", enabled}
		if enabled == "yes" { // the default port of the bus may be out of range
			_, port, _ := strings.Cut(attunetest.FreeAddr(t), ":")
			args = append(args, "--cluster-port", port)
		}
		_, port, _ := strings.Cut(attunetest.StartValkey(t, args...).Addr, ":")
		b := open(t, "valkey://localhost:"+port+"?timeout=1m")
		_, _ = b.Fleet().(kvadapter.Managed).Measure(t.Context(), 0) // it connects; a Cluster without slots then fails
		if got := b.ServerNames(); !slices.Equal(got, want) {
			t.Errorf("cluster-enabled %s: names %q, want %q", enabled, got, want)
		}
	}
}

func TestValkeyIsSharedWithTheSamePrefixAndDatabase(t *testing.T) {
	server := "valkey://" + attunetest.StartValkey(t).Addr
	probe(1).put(t.Context(), open(t, server+"?timeout=1m").EachServer())
	for rest, want := range map[string]bool{"/0?": true, "/1?": false, "?prefix=other:&": false} {
		s := NewSharing(map[string]*kvadapter.Shards{"": open(t, server+rest+"timeout=1m")})
		if r, err := s.serve(t.Context(), request{Probe: 1}); r.Found != want || err != nil {
			t.Errorf("%s: found %v, %v", rest, r.Found, err)
		}
	}
}

func TestAPeerMayShareUntilItDeniesThat(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		var members []*cluster.Cluster
		var sharings []*Sharing
		var seeds []string
		for i, name := range []string{"a", "b"} {
			c, err := cluster.Open(cluster.Options{Name: name, ID: uint64(i + 1), Kind: "test", Expect: 2, Peer: "127.0.0.1:0", Gossip: "127.0.0.1:0", Join: seeds, Net: simnet.Loopback(t)})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			c.SetCluster([16]byte{1})
			members, seeds = append(members, c), []string{c.GossipAddr()}
			backend := open(t, "memcached://"+simcache.StartFor(t).String(), kvadapter.Dial(simnet.Dialer(t)))
			sharings = append(sharings, NewSharing(map[string]*kvadapter.Shards{"": backend}))
		}
		attunetest.Eventually(t, "b is a member", func() bool {
			m, _ := members[0].Member(2)
			return m.Alive && m.Cluster != 0
		})
		a, names, complete := sharings[0], []string{"a", "b"}, true
		possible := func() bool {
			a.check(t.Context(), members[0], "a", func() ([]string, bool) { return names, complete }, a.backends[""])
			return a.Possible("")()
		}
		if !possible() || a.Warning() != "" { // b has no handler, as in an older release
			t.Errorf("a peer that cannot answer is ruled out, or is named: %q", a.Warning())
		}
		sharings[1].AnswerPeers(members[1])
		attunetest.Eventually(t, "b is ruled out", func() bool { return !possible() })
		complete = false
		if !possible() {
			t.Error("a member that was never seen is ruled out")
		}
		complete = true
		if possible() {
			t.Error("the servers count as shared, although all members were seen")
		}
		if err := members[1].Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		attunetest.Eventually(t, "b has left", func() bool {
			m, _ := members[0].Member(2)
			return m.Left
		})
		names = []string{"a", "c"}
		if !possible() {
			t.Error("a member that has left stands in for one that was never seen")
		}
	})
}
