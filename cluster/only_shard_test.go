package cluster

import (
	"context"
	"fmt"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// Replicas of the only shard reach each other under the same ids while one after the other is adopted, and so does a later replica.
// Data directories of the first release have long ids.
func TestAdoptedReplicasKeepTheirIDs(t *testing.T) {
	for _, high := range []uint64{0, 0x1234 << incarnationShift} {
		simnet.Run(t, fmt.Sprintf("%x", high), func(t *testing.T) {
			ids := []uint64{high | 1, high | 2, 3}
			var all []*Cluster
			var seeds []string
			for i, id := range ids {
				o := options(fmt.Sprint("n", i), seeds...)
				o.ID = id
				c := start(t, o)
				c.SetCluster(testCluster)
				all, seeds = append(all, c), []string{c.GossipAddr()}
			}
			meet(t, all...)
			attunetest.Eventually(t, "all know the others' cluster", func() bool {
				for _, c := range all {
					for _, id := range ids {
						if m, _ := c.Member(id); m.Cluster == 0 {
							return false
						}
					}
				}
				return true
			})
			senders := make(chan uint64, 1)
			serve := func(bus *Bus, err error) *Bus {
				if err != nil {
					t.Fatal(err)
				}
				bus.Handle(testKind, func(from uint64, _ []byte) { senders <- from })
				bus.HandleCall(testKind, func(context.Context, uint64, []byte) ([]byte, error) { return nil, nil })
				return bus
			}
			reaches := func(bus *Bus, from, to uint64, calls bool) {
				t.Helper()
				bus.Send(to, Log, testKind, nil)
				if sender := receive(t, "a frame", senders); sender != from {
					t.Errorf("a frame of %x came from %x", from, sender)
				}
				if _, err := bus.Call(within(t), to, testKind, nil); (err == nil) != calls {
					t.Errorf("a call from %x to %x: %v", from, to, err)
				}
			}
			a, b := serve(all[0].OpenOnlyShard()), serve(all[1].OpenOnlyShard())
			reaches(a, ids[0], ids[1], true)

			replicas, later := map[uint64]uint16{ids[0]: Adopted, ids[1]: Adopted, ids[2]: 4}, ReplicaID(ids[2], 4)
			a.SetReplicas(replicas)
			reaches(a, ids[0], ids[1], true)
			reaches(b, ids[1], ids[0], false) // it may be a new controller that asks for admission

			all[1].SetSharded()
			if err := b.Close(); err != nil {
				t.Fatal(err)
			}
			b = serve(all[1].OpenBus(1, replicas))
			c := serve(all[2].OpenBus(1, replicas))
			reaches(b, ids[1], ids[0], true)
			reaches(a, ids[0], later, true)
			reaches(c, later, ids[1], true)
			if a.Shard() != 1 || !b.IsAdopted() || c.IsAdopted() || b.Obsolete() {
				t.Error("the buses are not those of shard 1")
			}
		})
	}
}
