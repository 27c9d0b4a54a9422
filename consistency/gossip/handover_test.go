package gossip

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/owner"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

// leave ends a member as Engine.Close does. A call takes as long as an ANSWER frame to the peer and
// a FORWARD frame back, which share its connections.
func (s *ownerNet) leave(x *ownerNode, w way) {
	x.owners.Close()
	x.owners.HandOver(func(_ context.Context, id uint64) ([]uint64, bool) {
		peer := s.nodes[id-1000]
		time.Sleep(w(x, peer, wire.FrameAnswer)[0] + 1)
		owners := peer.owners.Live()
		time.Sleep(w(peer, x, wire.FrameForward)[0] + 1)
		return owners, true
	})
	x.dead.Store(true)
	for _, peer := range s.nodes {
		var rest []peers.Member
		for _, o := range s.nodes {
			if o != x && o != peer {
				rest = append(rest, peers.Member{ID: o.id, Alive: true})
			}
		}
		peer.core.SetMembers(rest, nil)
		peer.owners.Down(x.id, cluster.Calls)
	}
}

func TestAnOwnerThatLeavesAnswersEveryOp(t *testing.T) {
	for name, slow := range map[string]byte{"op": wire.FrameForward, "response": wire.FrameAnswer, "update": wire.FrameUpdates} {
		t.Run(name+" in transit", func(t *testing.T) {
			bothLevels(t, 2, func(t *testing.T, s *ownerNet) {
				a, key := s.nodes[0], s.keyOf(1)
				a.set(key, "0")
				time.Sleep(time.Second)
				w := func(from, to *ownerNode, kind byte) []time.Duration {
					if kind == slow {
						return []time.Duration{150 * time.Millisecond}
					}
					return fast(from, to, kind)
				}
				s.ways(w)
				var client sync.WaitGroup
				client.Go(func() {
					for n := range uint64(20) {
						if res := a.one(a.incr(key, 1)); res.Status != attune.Counted || res.Number != n+1 {
							t.Errorf("increment %d: %d, %v", n+1, res.Number, res.Err)
							return
						}
					}
				})
				time.Sleep(10 * time.Millisecond)
				began := time.Now()
				s.leave(s.nodes[1], w)
				if took := time.Since(began); took >= owner.HandoverTimeout {
					t.Errorf("the handover took %v", took)
				}
				client.Wait()
			})
		})
	}
}

func TestHandoverIsBounded(t *testing.T) {
	ownerCluster(t, 3, false, func(t *testing.T, s *ownerNet) {
		x := s.nodes[2]
		s.silence(x, wire.FrameDigest)
		began := time.Now()
		s.leave(x, fast)
		if took := time.Since(began); took < owner.HandoverTimeout || took > owner.HandoverTimeout+2*owner.HandoverPoll {
			t.Errorf("the handover took %v", took)
		}
	})
}
