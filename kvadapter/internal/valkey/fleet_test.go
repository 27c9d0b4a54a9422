package valkey_test

import (
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/kvadapter/storetest"
	"github.com/attunekv/attune/lab/testbed"
	"github.com/attunekv/attune/test/attunetest"
)

// startClusterMember starts a server for a Cluster, and returns the port at which members meet it.
func startClusterMember(t *testing.T) (m *testbed.Valkey, bus string) {
	t.Helper()
	_, bus, _ = net.SplitHostPort(attunetest.FreeAddr(t))
	return attunetest.StartValkey(t, "--cluster-enabled", "yes", "--cluster-port", bus,
		"--cluster-node-timeout", "500", "--repl-diskless-sync-delay", "0"), bus
}

// startCluster starts a Cluster of three primaries, and a replica of the first.
func startCluster(t *testing.T) (members []*testbed.Valkey) {
	t.Helper()
	var buses []string
	for range 4 {
		m, bus := startClusterMember(t)
		members, buses = append(members, m), append(buses, bus)
	}
	for i, m := range members[:3] {
		kvtest.Say(t, m, "CLUSTER ADDSLOTSRANGE %d %d", []int{0, 5000, 10000}[i], []int{4999, 9999, 16383}[i])
		kvtest.Say(t, m, "CLUSTER SET-CONFIG-EPOCH %d", i+1)
	}
	host, port, _ := net.SplitHostPort(members[0].Addr)
	for _, m := range members[1:] {
		kvtest.Say(t, m, "CLUSTER MEET %s %s %s", host, port, buses[0])
	}
	for _, m := range members {
		attunetest.Eventually(t, "the cluster is whole", func() bool {
			info := kvtest.Say(t, m, "CLUSTER INFO")
			return strings.Contains(info, "cluster_state:ok") && strings.Contains(info, "cluster_known_nodes:4")
		})
	}
	for _, m := range members { // from now on a busy machine causes no failover
		kvtest.Say(t, m, "CONFIG SET cluster-node-timeout 60000")
	}
	kvtest.Say(t, members[3], "CLUSTER REPLICATE %s", kvtest.Say(t, members[0], "CLUSTER MYID"))
	attunetest.Eventually(t, "the replica is in sync", func() bool {
		return strings.Contains(kvtest.Say(t, members[3], "INFO replication"), "master_link_status:up")
	})
	return members
}

func TestValkeyCluster(t *testing.T) {
	attunetest.Slow(t)
	t.Parallel()
	members := startCluster(t)
	spec := fmt.Sprintf("valkey://%s,%s", members[1].Addr, members[2].Addr)
	storetest.Run(t, func(t *testing.T) kvadapter.Backend {
		b, err := kvadapter.Open(spec + "?timeout=2m")
		if err != nil {
			t.Fatal(err)
		}
		return b
	}, storetest.Options{MaxValue: 100 << 10})
	b := kvtest.OpenValkey(t, spec+"?timeout=2m")
	if _, err := b.(kvadapter.Counter).Items(t.Context()); err != nil {
		t.Fatal(err)
	}
	hungPrimary(t, members)
	if err := members[0].Kill(); err != nil {
		t.Fatal(err)
	}
	kvtest.Say(t, members[3], "CLUSTER FAILOVER TAKEOVER")
	stored := func(key string) func() bool {
		return func() bool {
			err := b.Put(t.Context(), kvtest.Key(key), kvtest.Record(1, "v"))
			if err != nil && !errors.Is(err, kvadapter.ErrUnavailable) {
				t.Fatal(err)
			}
			return err == nil
		}
	}
	for i := range 20 { // some are of the primary that died
		attunetest.Eventually(t, "the replica is promoted", stored(fmt.Sprint(i)))
		kvtest.MustGet(t, b, fmt.Sprint(i), kvtest.Record(1, "v"))
	}
	attunetest.Eventually(t, "the promotion is noticed", func() bool {
		_, _ = b.(kvadapter.Counter).Items(t.Context()) // an error until the failed server is removed
		return b.(kvadapter.Expirer).Restarts() == 1
	})
}

// hungPrimary has the first primary hang, whose keys are unavailable then, but no others for long.
func hungPrimary(t *testing.T, members []*testbed.Valkey) {
	b := kvtest.OpenValkey(t, "valkey://"+members[1].Addr+"?timeout=100ms")
	var first, other string
	for i := 0; first == "" || other == ""; i++ {
		key := fmt.Sprint("hung", i)
		slot, err := strconv.Atoi(kvtest.Say(t, members[1], "CLUSTER KEYSLOT attune:%s", key)[1:])
		switch {
		case err != nil:
			t.Fatal(err)
		case slot < 5000:
			first = key
		default:
			other = key
		}
	}
	stored := func(key string) func() bool {
		return func() bool { return b.Put(t.Context(), kvtest.Key(key), kvtest.Record(1, "v")) == nil }
	}
	attunetest.Eventually(t, "both are stored", func() bool { return stored(first)() && stored(other)() })
	if err := members[0].Pause(); err != nil {
		t.Fatal(err)
	}
	for range 5 {
		_, err := b.Get(t.Context(), kvtest.Key(first), nil)
		kvtest.MustFail(t, err, kvadapter.ErrUnavailable)
	}
	attunetest.Eventually(t, "keys of other primaries are stored", stored(other))
	if err := members[0].Resume(); err != nil {
		t.Fatal(err)
	}
	attunetest.Eventually(t, "its keys are stored", stored(first))
}

func TestValkeySentinel(t *testing.T) {
	t.Parallel()
	primary := attunetest.StartValkey(t, "--repl-diskless-sync-delay", "0")
	host, port, _ := net.SplitHostPort(primary.Addr)
	replica := attunetest.StartValkey(t, "--replicaof", host, port)
	attunetest.Eventually(t, "the replica is in sync", func() bool {
		return strings.Contains(kvtest.Say(t, replica, "INFO replication"), "master_link_status:up")
	})
	sentinel := attunetest.StartValkeySentinel(t, t.TempDir())
	kvtest.Say(t, sentinel, "SENTINEL MONITOR main %s %s 1", host, port)
	kvtest.Say(t, sentinel, "SENTINEL SET main down-after-milliseconds 500")
	attunetest.Eventually(t, "the sentinel knows the replica", func() bool {
		return strings.Contains(kvtest.Say(t, sentinel, "INFO sentinel"), "slaves=1")
	})
	b := kvtest.OpenValkey(t, "valkey://"+sentinel.Addr+"?master=main&timeout=2m")
	kvtest.MustPut(t, b, "k", kvtest.Record(1, "v"))
	if err := primary.Kill(); err != nil {
		t.Fatal(err)
	}
	attunetest.Eventually(t, "the replica is promoted", func() bool {
		return b.Put(t.Context(), kvtest.Key("k"), kvtest.Record(2, "v")) == nil
	})
	kvtest.MustGet(t, b, "k", kvtest.Record(2, "v"))
	if !strings.Contains(kvtest.Say(t, replica, "INFO replication"), "role:master") {
		t.Error("it was not stored in the replica")
	}
}

// The primary with the most slots is full first.
func TestValkeyClusterWithUnevenSlots(t *testing.T) {
	t.Parallel()
	members := startCluster(t)
	for _, m := range members {
		kvtest.Say(t, m, "CONFIG SET maxmemory 1gb")
	}
	const largest, slots = 6384, 16384
	got := kvtest.OpenManaged(t, "valkey://"+members[1].Addr).MustMeasure().Capacity * largest / slots
	if got > 1<<30 || got < 900<<20 {
		t.Errorf("a primary of 1 GiB would get %d bytes", got)
	}
}
