package controller

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/internal/transport/wire"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// answers checks a part of the response to a command, which has one line, and returns that.
func (c *client) answers(command, want string) string {
	c.t.Helper()
	c.send(command + "\r\n")
	got := c.line()
	if !strings.Contains(got, want) {
		c.t.Errorf("%s: %q, want %q", command, got, want)
	}
	return got
}

// comesTo repeats a command until its response matches.
func (c *client) comesTo(command, want string) {
	c.t.Helper()
	attunetest.Eventually(c.t, command+" gives "+want, func() bool {
		c.send(command + "\r\n")
		return regexp.MustCompile("^" + want + "$").MatchString(c.line())
	})
}

func inject(t *testing.T, n *Node, f cluster.Fault) {
	t.Helper()
	if _, err := n.env.Cluster.Load().Inject(f, time.Hour); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.env.Cluster.Load().ClearFaults)
}

// A replica that lags shows a write to each read that asks for it, also through another controller.
func TestStrongerReads(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		nodes := startThree(t, consistency.Eventual, func(_ int, cfg *Config) {
			cfg.Keyspaces = tableOf(t, "seq level=sequential, two level=causal replicas=2")
		})
		inject(t, nodes[2], cluster.Fault{Kind: cluster.FaultDelay, Peers: []string{"n1", "n2"}, Delay: 20 * time.Millisecond})
		clients := []*client{dial(t, nodes[0]), dial(t, nodes[1]), dial(t, nodes[2])}
		for _, key := range []string{"any", "seq", "two"} {
			for i, reader := range clients {
				for _, hint := range []string{"read=linearizable", "after=CAS", "max-staleness=0s"} {
					stored := clients[(i+1)%3].answers("ms "+key+" 1 c\r\n1", "HD c")
					reader.answers("mg "+key+" c P"+strings.ReplaceAll(hint, "CAS", stored[4:]), stored)
				}
				reader.comesTo("mg "+key+" Page", `HD Page=\d+`)
			}
		}
		c := clients[0]
		c.ask("mg any P/for/a/proxy\r\n", "HD\r\n")
		c.answers("mg any Pread=strong", "CLIENT_ERROR unknown consistency level")
		c.answers("mg any T5 Pread=linearizable", "CLIENT_ERROR with T")
	})
}

// What a controller that is cut off answers, by keyspace, port and request.
func TestReadsWithoutQuorum(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		nodes := startThree(t, consistency.Linearizable, func(_ int, cfg *Config) {
			cfg.Listen = append(cfg.Listen, "127.0.0.1:0?read=sequential")
			cfg.Keyspaces = tableOf(t, "stale fallback=stale, local fallback=local, ev level=eventual, "+
				"bound level=eventual max-staleness=1s, seq level=sequential max-staleness=1s when-behind=refuse")
		})
		c, keys := dial(t, nodes[2]), []string{"any", "stale", "local", "ev", "bound", "seq"}
		for _, key := range keys {
			c.answers("ms "+key+" 1\r\n1", "HD")
			c.comesTo("mg "+key+" Pread=linearizable,age", "HD Page=0")
			c.comesTo("mg "+key+" Pread=eventual,age", `HD Page=[1-9]\d*`)
		}
		attunetest.Eventually(t, "the ages are measured", func() bool {
			return !slices.ContainsFunc(slices.Collect(nodes[2].shards.Serving()), func(sh *shard.Shard) bool {
				reads := nodes[2].gate.Table().Map.Space(sh.Number).Reads
				_, known := sh.Age()
				return !known && (reads.MaxStaleness != 0 || reads.Fallback != "")
			})
		})
		c.answers("ms local:brief 1 T2\r\n1", "HD")
		c.comesTo("mg local:brief", "(HD|EN)")
		inject(t, nodes[2], cluster.Fault{Kind: cluster.FaultPartition, Peers: []string{"n1", "n2"}})
		const refused = "SERVER_ERROR no quorum.*"
		for _, step := range [][2]string{
			{"mg any", refused}, {"mg any Pread=eventual", "HD"},
			{"mg stale", "HD X"}, {"mg stale:none", "EN X"}, {"get stale", refused}, {"mg stale Pread=linearizable", refused},
			{"mg local", "HD"}, {"mg local:brief", "EN"}, {"md local:none", "SERVER_ERROR .*"},
			{"mg ev", "HD"}, {"mg ev Pread=linearizable", refused}, {"mg ev Pafter=1", "HD"}, {"mg ev Pmax-staleness=1s", refused},
			{"mg bound", refused}, {"mg bound Pmax-staleness=1h,age", `HD Page=\d{4,}`},
			{"mg seq", "SERVER_ERROR " + failure.TooStale.Error()},
		} {
			c.comesTo(step[0], step[1])
		}
		dialAddr(t, nodes[2].Addrs()[1]).comesTo("mg any", "HD")
		dial(t, nodes[0]).comesTo("mg bound", "HD")                      // the majority goes on
		dial(t, nodes[0]).comesTo("mg bound Pmax-staleness=1s", refused) // but promises no request that it has everything

		all := metrics(t, nodes[2])
		if sample(t, all, "attune_fallback_reads_total").GetCounter().GetValue() < 3 ||
			sample(t, all, "attune_replica_age_seconds", "bound").GetGauge().GetValue() < 1 ||
			sample(t, all, "attune_fallback_replicas", "stale").GetGauge().GetValue() != 1 {
			t.Error("the metrics do not show it")
		}
		nodes[2].env.Cluster.Load().ClearFaults()
		for _, key := range keys {
			c.comesTo("mg "+key, "HD")
		}
	})
}

// A load balancer must keep a controller that serves reads by a fallback, and drop one that refuses them.
func TestReadinessDuringFallback(t *testing.T) {
	for fallback, status := range map[string]int{keyspace.Local: 200, keyspace.Refuse: 503} {
		simnet.Run(t, fallback, func(t *testing.T) {
			n := startThree(t, consistency.Linearizable, func(_ int, cfg *Config) {
				cfg.Reads.Fallback = fallback
			})[2]
			dial(t, n).answers("ms k 1\r\n1", "HD")
			inject(t, n, cluster.Fault{Kind: cluster.FaultPartition, Peers: []string{"n1", "n2"}})
			attunetest.Eventually(t, fmt.Sprint("/readyz without a quorum is ", status), func() bool {
				lost := n.gate.Table().Root.Engine.Health() != nil
				got, _ := httpGet(t, n, "/readyz")
				return lost && got == status
			})
		})
	}
}

// A replica that a connection moves to must have its writes, however long the former one is silent.
func TestCatchUpOutlastsASilentPeer(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		nodes := startThree(t, consistency.Eventual, func(_ int, cfg *Config) { cfg.Shards = 2 })
		before, next := nodes[0].env.Cluster.Load(), nodes[1].env.Cluster.Load()
		if _, err := before.Inject(cluster.Fault{Kind: cluster.FaultDrop, Peers: []string{"n2", "n3"}, Percent: 100}, 3*time.Second); err != nil {
			t.Fatal(err)
		}
		dial(t, nodes[0]).answers("ms k 1\r\n1", "HD")
		key := attune.Key{Text: []byte("k")}
		request := fmt.Appendf(nil, `[{"shard": %d, "from": %d, "until": %d}]`, nodes[1].gate.Table().Number(&key), before.ID(), int64(math.MaxInt64))
		attunetest.Eventually(t, "n2 catches up", func() bool {
			verdicts, _ := nodes[2].env.Cluster.Load().Call(t.Context(), next.ID(), wire.CallSwitch, request)
			return string(verdicts) == `["allowed"]`
		})
		dial(t, nodes[1]).ask("mg k\r\n", "HD\r\n")
	})
}
