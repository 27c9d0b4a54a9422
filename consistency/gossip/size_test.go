package gossip

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/test/simnet"
)

// The first evictions need memory for the ghosts, and a lower limit leaves a large excess. No set pays for either.
func TestBulkSetEvictsOnlyForItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit, most = 32 << 20, 2000
		n := open(t, embedded(t), limit)
		set := func(i int) {
			before := n.replica.Len()
			n.set(fmt.Sprint(i), "0123456789")
			if evicted := before + 1 - n.replica.Len(); evicted > most {
				t.Fatalf("set %d has evicted %d items", i, evicted)
			}
		}
		for i := range limit / 90 {
			set(i)
		}
		n.replica.Resize(limit/4*3, 0)
		usage := n.replica.Room.Usage()
		for i := range 10_000 {
			set(-1 - i)
		}
		if grown := n.replica.Room.Usage() - usage; grown > 0 {
			t.Errorf("over its limit, the replica has grown by %d bytes", grown)
		}
		time.Sleep(3 * sweepEvery)
		if excess := n.replica.Room.Excess(); excess > 0 || excess < -smallExcess {
			t.Errorf("without further writes, the excess has become %d bytes", excess)
		}
	})
}

// Commands do not go for the locks of a large install. They wait for its end, or fail at their deadline.
func TestBulkCommandsWaitForALargeInstall(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		g := openSites(t, 2, func(s *site) {
			s.o.Causal, s.o.Budget = true, budget.New(8<<20)
			for range 16 {
				s.o.Budget.AddShard()
			}
		})
		source, late := g.list[0], g.list[1]
		if _, err := late.cluster.Cluster().Inject(cluster.Fault{Kind: cluster.FaultPartition, Peers: []string{"n1"}}, 20*time.Second); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		for i := range 20_000 {
			source.must(attune.Stored, source.op(attune.Set, fmt.Sprint(i), "v"))
		}
		for end := time.Now().Add(time.Minute); late.replica.Index.Installing() == nil; time.Sleep(100 * time.Microsecond) {
			if time.Now().After(end) {
				t.Fatal("no install was announced")
			}
		}
		if res := late.try(time.Nanosecond, late.op(attune.Set, "k", "v")); !errors.Is(res[0].Err, failure.CatchingUp) {
			t.Errorf("a set without time: %+v", res[0])
		}
		seen := make(chan int, 1)
		read := &attune.Call{Ctx: t.Context(), Done: func() { seen <- late.replica.Len() }}
		if late.Barrier(read) {
			t.Fatal("a read has not waited")
		}
		late.must(attune.Stored, late.op(attune.Set, "k", "v"))
		if items := <-seen; items < 20_000 || read.Err != nil {
			t.Errorf("the read went on with %d items: %v", items, read.Err)
		}
	})
}

// The peer's checkpoint waits for an earlier one. The member that leaves sends nothing meanwhile.
func TestSimLeaveWaitsWhileItsPeerWorks(t *testing.T) {
	for name, c := range map[string]struct {
		entriesPerSecond int64
		succeeds         bool
	}{"slow": {1, true}, "stuck": {0, false}, "in circles": {100, false}} {
		simnet.Run(t, name, func(t *testing.T) {
			g := openSites(t, 2, durable)
			leaver, peer := g.list[0], g.list[1]
			for i := range 100 {
				leaver.must(attune.Stored, leaver.op(attune.Set, fmt.Sprint(i), "v"))
			}
			g.equal()
			key := peer.key("0")
			if _, _, err := peer.fetcher.Repair(t.Context(), key, peer.replica.Peek(key, false)); err != nil { // makes a checkpoint due
				t.Fatal(err)
			}
			peer.saving <- struct{}{}
			leaver.forGood.Store(true)
			result := make(chan error, 1)
			go func() { result <- leaver.handOver() }()
			for range 2 * removalPatience / time.Second {
				time.Sleep(time.Second)
				peer.replica.Index.NoteWork(c.entriesPerSecond)
			}
			<-peer.saving
			if err := <-result; (err == nil) != c.succeeds {
				t.Errorf("the handover returned %v", err)
			}
			leaver.forGood.Store(false)
		})
	}
}
