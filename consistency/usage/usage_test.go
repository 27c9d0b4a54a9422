package usage_test

import (
	"context"
	"fmt"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/usage"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/test/simnet"
)

const (
	items = 100
	// stored is how long ago the items were stored when a test begins.
	stored = time.Minute
	// settled is enough time for a frame or a stream on a healthy network.
	settled = 100 * time.Millisecond
)

// member is a replica whose exchange is not running yet.
type member struct {
	*replica.Replica
	t        *testing.T
	ip       netip.Addr
	cluster  *cluster.Cluster
	exchange *usage.Exchange
}

// simulate calls test in simulated time, with two members that have the same items and no memory limit.
func simulate(t *testing.T, test func(t *testing.T, net *simnet.Net, a, b *member)) {
	simnet.Test(t, func(t *testing.T) {
		net := simnet.Of(t)
		a, b := newMember(t, net, 1), newMember(t, net, 2)
		time.Sleep(stored)
		test(t, net, a, b)
	})
}

func newMember(t *testing.T, net *simnet.Net, id uint64) *member {
	m := &member{t: t, ip: netip.AddrFrom4([4]byte{127, 9, 0, byte(id)})}
	backend, err := kvadapter.Open("embedded")
	if err != nil {
		t.Fatal(err)
	}
	m.Replica = replica.Open(replica.Options{Backend: backend})
	for i := range items {
		change := attune.Change{Key: m.key(i), Prior: attune.AnyVersion, Item: attune.Item{Value: []byte("v"), Size: 1}}
		change.Stamp(attune.Version(i + 1))
		if _, err := m.Apply(&change); err != nil {
			t.Fatal(err)
		}
	}
	m.cluster, err = cluster.Open(cluster.Options{
		Name: fmt.Sprint("n", id), ID: id, Kind: "test", Expect: 2, Net: net.Server(m.ip),
		Peer: m.ip.String() + ":7400", Gossip: m.ip.String() + ":7946", Join: []string{"127.9.0.1:7946"},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.cluster.Close() })
	m.exchange = usage.New(m.cluster.Bus, m.Replica, zap.NewNop())
	m.cluster.SetCluster([16]byte{1})
	return m
}

func (m *member) key(i int) attune.Key {
	text := fmt.Append(nil, "k", i)
	return attune.Key{Text: text, Hash: m.Hash(text)}
}

// run starts the exchange, and returns when that has called informed.
func (m *member) run() {
	informed := make(chan struct{})
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { m.exchange.Run(ctx, func() { close(informed) }) })
	m.t.Cleanup(func() {
		cancel()
		running.Wait()
	})
	<-informed
	synctest.Wait()
}

// fill lowers the memory limit until the replica is full.
func (m *member) fill() { m.Resize(m.Room.Usage(), 0) }

func (m *member) read(i int) {
	if _, err := m.Get(m.t.Context(), m.key(i), nil, true); err != nil {
		m.t.Fatal(err)
	}
}

// wantUsed checks that exactly those items were used since the test began.
func (m *member) wantUsed(want ...int) {
	m.t.Helper()
	var used []int
	for i := range items {
		it, err := m.Get(m.t.Context(), m.key(i), nil, false)
		if err != nil {
			m.t.Fatal(err)
		}
		if time.Since(time.Unix(it.Accessed, 0)) < stored/2 {
			used = append(used, i)
		}
	}
	if fmt.Sprint(used) != fmt.Sprint(want) {
		m.t.Errorf("%v has used the items %v, want %v", m.ip, used, want)
	}
}

func TestReadsTravelOnlyWhenFull(t *testing.T) {
	simulate(t, func(t *testing.T, _ *simnet.Net, a, b *member) {
		a.run()
		b.run()
		a.read(1)
		time.Sleep(settled)
		b.wantUsed()

		a.fill()
		a.read(2)
		time.Sleep(settled)
		b.wantUsed(2)
	})
}

func TestReplicaThatFillsGetsEarlierReads(t *testing.T) {
	simulate(t, func(t *testing.T, _ *simnet.Net, a, b *member) {
		a.run()
		b.run()
		a.read(3)
		a.read(4)
		b.fill()
		time.Sleep(settled)
		b.wantUsed(3, 4)
	})
}

// An engine may evict once it is informed, so a replica that starts full has the use of its items by then.
func TestFullReplicaIsInformedAtItsStart(t *testing.T) {
	simulate(t, func(t *testing.T, _ *simnet.Net, a, b *member) {
		a.run()
		a.read(5)
		b.fill()
		b.run()
		b.wantUsed(5)
	})
}

// Until a replica has its initial items, they seem to be used when they arrive.
func TestLoadingPeerReportsNoUse(t *testing.T) {
	simulate(t, func(t *testing.T, _ *simnet.Net, a, b *member) {
		a.read(5)
		b.fill()
		b.run()
		b.wantUsed()
	})
}

func TestUseIsRequestedAgainAfterAFailure(t *testing.T) {
	simulate(t, func(t *testing.T, net *simnet.Net, a, b *member) {
		a.run()
		a.read(6)
		net.Cut(b.ip, a.ip)
		time.AfterFunc(2500*time.Millisecond, net.Heal) // the first attempt to connect takes 2 s
		b.fill()
		b.run()
		b.wantUsed(6)
	})
}

func TestSilentPeerDelaysTheStartOnlyForSeconds(t *testing.T) {
	simulate(t, func(t *testing.T, net *simnet.Net, a, b *member) {
		a.read(7)
		net.Cut(b.ip, a.ip)
		b.fill()
		began := time.Now()
		b.run()
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("informed after %v", took)
		}
		b.wantUsed()
	})
}
