package cluster

import (
	"context"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/transport/network"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// slowNames is a network on which each name stands for 127.0.0.1, and takes 5 s to look up.
type slowNames struct{ network.Network }

func (slowNames) LookupIP(ctx context.Context, _ string) ([]netip.Addr, error) {
	select {
	case <-time.After(5 * time.Second):
		return []netip.Addr{netip.MustParseAddr("127.0.0.1")}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func TestSlowLookupsOfSeedsAndPeersFinish(t *testing.T) {
	for _, how := range []string{"join", "added seed"} {
		simnet.Run(t, how, func(t *testing.T) {
			open := func(o Options) *Cluster {
				o.Net, o.PeerAdvertise = slowNames{simnet.Loopback(t)}, o.Name+".example:0"
				c, err := Open(o)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { c.Close() })
				return c
			}
			a := open(options("a"))
			_, port, _ := net.SplitHostPort(a.GossipAddr())
			seed := "seed.example:" + port
			var b *Cluster
			if how == "join" {
				b = open(options("b", seed))
			} else {
				b = open(options("b"))
				if _, err := b.discovery.addSeed(t.Context(), seed); err != nil {
					t.Fatal(err)
				}
			}
			attunetest.Eventually(t, "b has found a", func() bool { return b.members.CountAlive() > 0 })
			attunetest.Eventually(t, "b reaches a by its name", func() bool {
				nc, err := b.dialHost(t.Context(), a.PeerAddr(), connectTimeout)
				return err == nil && nc.Close() == nil
			})
		})
	}
}
