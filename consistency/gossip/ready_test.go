package gossip

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/test/simnet"
)

// TestOneWinnerFromTheFirstMoment: three new controllers serve clients as soon as each is ready;
// still a lock has one winner, and no increment is lost.
func TestOneWinnerFromTheFirstMoment(t *testing.T) {
	for round := range 4 {
		t.Run(fmt.Sprint(round), oneWinnerFromTheFirstMoment)
	}
}

func oneWinnerFromTheFirstMoment(t *testing.T) {
	const keys = 100
	agree := func(s *site) {
		if !s.ownersAgreed() {
			s.t.Errorf("%s and its peers disagree on the owners", s.o.Node)
		}
	}
	bothSites(t, func(s *site) {
		s.ready = func() {
			agree(s)
			defer agree(s)
			for i := range keys {
				incr := s.op(attune.Incr, fmt.Sprint("n", i), "")
				incr.Mode, incr.Initial = attune.Vivify, 1
				for j, res := range s.do(s.op(attune.Add, fmt.Sprint("lock", i), s.o.Node), incr) {
					switch {
					case j == 0 && res.Status == attune.Stored:
						s.won = append(s.won, i)
					case j == 0 && res.Status == attune.NotStored, j == 1 && res.Status == attune.Counted:
					default:
						s.t.Errorf("%s: op %d of key %d: %+v", s.o.Node, j, i, res)
					}
				}
			}
		}
	}, func(t *testing.T, g *sites) {
		winner := make(map[int]string)
		for _, s := range g.list {
			for _, i := range s.won {
				if winner[i] != "" {
					t.Errorf("lock %d was taken by %s and by %s", i, winner[i], s.o.Node)
				}
				winner[i] = s.o.Node
			}
		}
		for i := range keys {
			g.all(fmt.Sprint("n", i), fmt.Sprint(len(g.list)))
			g.all(fmt.Sprint("lock", i), winner[i])
		}
	})
}

// TestReadyWithoutAnAnswer: a controller serves even if its peers never agree on the owners, or if
// it finds no peer.
func TestReadyWithoutAnAnswer(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		g := openSites(t, 2, durable)
		a, b := g.list[0], g.list[1]
		a.must(attune.Stored, a.op(attune.Set, "k", "v")) // it is not new then
		b.cluster.HandleCall(wire.CallOwners, func(ctx context.Context, _ uint64, _ []byte) ([]byte, error) {
			<-ctx.Done()
			return nil, context.Cause(ctx)
		})
		a.close()
		began := time.Now()
		g.start(a)
		if took := time.Since(began); took < knownAfter {
			t.Errorf("with an unresponsive peer it took %v", took)
		}
		g.stop(a, b)
		g.start(a)
	})
}
