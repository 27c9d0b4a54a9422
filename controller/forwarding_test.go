package controller

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/test/simnet"
)

// startWithOutsider starts three controllers with shards. It returns the two that hold the key k, and the third.
func startWithOutsider(t *testing.T, level consistency.Level) (holders []*Node, outsider *Node) {
	t.Helper()
	nodes := startThree(t, level, func(_ int, cfg *Config) { cfg.Shards, cfg.Replicas = 2, 2 })
	time.Sleep(5 * time.Second) // all learn which holders are ready
	for _, n := range nodes {
		if n.gate.Table().Route(&attune.Key{Text: []byte("k")}) == nil {
			outsider = n
		} else {
			holders = append(holders, n)
		}
	}
	if len(holders) != 2 {
		t.Fatalf("%d controllers hold the key", len(holders))
	}
	return holders, outsider
}

func peerNames(nodes ...*Node) (names []string) {
	for _, n := range nodes {
		names = append(names, n.env.Config.Name)
	}
	return names
}

func TestSequentialSessionsWithShards(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		holders, outsider := startWithOutsider(t, consistency.Sequential)
		inject(t, holders[0], cluster.Fault{Kind: cluster.FaultDelay, Peers: peerNames(holders[1]), Delay: 20 * time.Millisecond})
		writer := dial(t, outsider)
		for _, n := range append(holders, outsider) {
			for range 16 { // the outsider spreads its connections over the holders
				c := dial(t, n)
				c.answers("mg k c", writer.answers("ms k 1 c\r\n1", "HD c"))
				c.answers("mg k c", c.answers("ms k 1 c\r\n2", "HD c"))
			}
		}
	})
}

func TestConnectionDoesNotMoveToAHolderWithoutItsWrite(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		holders, outsider := startWithOutsider(t, consistency.Eventual)
		used, other := holders[0], holders[1]
		inject(t, used, cluster.Fault{Kind: cluster.FaultPartition, Peers: peerNames(other)})
		c := dial(t, outsider)
		c.answers("ms k 1\r\n1", "HD")
		if dial(t, used).get("k") == nil {
			used = other
		}
		inject(t, used, cluster.Fault{Kind: cluster.FaultPartition, Peers: peerNames(outsider)})
		c.answers("mg k", "SERVER_ERROR")
	})
}

// The holder executes an incr, and its response is lost. The incr must be neither repeated nor reported as safe to retry.
func TestLostResponseOfAHolderIsAnUnknownOutcome(t *testing.T) {
	for _, silent := range []bool{false, true} {
		simnet.Run(t, fmt.Sprint("silent=", silent), func(t *testing.T) {
			const delay = 40 * time.Millisecond
			holders, outsider := startWithOutsider(t, consistency.Linearizable)
			c, direct := dial(t, outsider), dial(t, holders[0])
			c.answers("ms k 1\r\n0", "HD")
			// The delay between the holders keeps the response back while the request has arrived.
			inject(t, holders[0], cluster.Fault{Kind: cluster.FaultDelay, Peers: peerNames(holders[1]), Delay: delay})
			c.send("incr k 1\r\n")
			time.Sleep(delay)
			inject(t, outsider, cluster.Fault{Kind: cluster.FaultPartition, Peers: peerNames(holders...), Silent: silent})
			time.Sleep(5 * delay)
			if !silent {
				outsider.env.Cluster.Load().ClearFaults()
			}
			text, failed := strings.CutPrefix(c.line(), "SERVER_ERROR ")
			if !failed || failure.OutcomeOf(text) != failure.Unknown {
				t.Errorf("incr: %q, want an unknown outcome", text)
			}
			direct.ask("mg k v\r\n", "VA 1\r\n1\r\n")
		})
	}
}
