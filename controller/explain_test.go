package controller

import (
	"context"
	"encoding/json"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

func explain(t *testing.T, n *Node, key string) *admin.Explanation {
	t.Helper()
	code, body := httpGet(t, n, "/explain?key="+url.QueryEscape(key))
	x := new(admin.Explanation)
	if err := json.Unmarshal([]byte(body), x); code != 200 || err != nil {
		t.Fatalf("%d %s: %v", code, body, err)
	}
	return x
}

// everywhere waits until all three have something of a key, in a state.
func everywhere(t *testing.T, n *Node, key string, state replica.State) (x *admin.Explanation) {
	t.Helper()
	attunetest.Eventually(t, key+" is "+string(state)+" on all", func() bool {
		x = explain(t, n, key)
		for _, c := range x.Copies {
			if c.State != state || c.Version != x.Copies[0].Version {
				return false
			}
		}
		return len(x.Copies) == 3
	})
	return x
}

func TestExplain(t *testing.T) {
	for _, level := range []consistency.Level{consistency.Linearizable, consistency.Eventual} {
		simnet.Run(t, level.String(), func(t *testing.T) {
			nodes := startThree(t, level, func(_ int, cfg *Config) { cfg.MaxSkew = time.Minute })
			c := dial(t, nodes[0])
			began := time.Now()
			c.ask("set k 7 100 5\r\nvalue\r\n", "STORED\r\n")
			x := everywhere(t, nodes[1], "k", replica.Present)
			if x.Get != "hit" || x.Controller != "n2" || x.Level != level.String() || x.Shard != 1 || x.Shards != 1 || !strings.Contains(x.Why, "in memory") {
				t.Errorf("%+v", x)
			}
			if gossips := level >= consistency.Causal; gossips == (x.Leader != "") || gossips == (x.Home == "") {
				t.Errorf("leader %q, owner %q", x.Leader, x.Home)
			}
			for i, held := range x.Copies {
				if held.Controller != nodes[i].env.Config.Name || held.Size != 5 || held.Flags != 7 || held.Bytes != replica.InMemory || held.Stored != held.Version ||
					held.TTL < 90_000-time.Since(began).Milliseconds() || held.TTL > 110_000 || time.Since(time.UnixMilli(held.Changed)).Abs() > time.Minute {
					t.Errorf("%+v", held)
				}
			}
			stored := x.Copies[0].Stored
			c.ask("touch k 1000\r\n", "TOUCHED\r\n")
			attunetest.Eventually(t, "all are touched", func() bool {
				x = everywhere(t, nodes[2], "k", replica.Present)
				return x.Copies[0].TTL > 900_000
			})
			if got := x.Copies[2]; got.Stored != stored || got.Version <= stored || x.Get != "hit" {
				t.Errorf("%+v after a touch of %d", x, stored)
			}
			c.ask("delete k\r\n", "DELETED\r\n")
			gone := replica.Absent
			if level >= consistency.Causal {
				gone = replica.Deleted
			}
			x = everywhere(t, nodes[0], "k", gone)
			if x.Get != "miss" {
				t.Errorf("%+v", x)
			}
			x = explain(t, nodes[0], "with blank \x00")
			if x.Get != "miss" || x.Why == "" {
				t.Errorf("%+v", x)
			}

			// One that is gone is named.
			nodes[2].Close(context.Background())
			c.ask("set k 0 -1 1\r\nv\r\n", "STORED\r\n")
			attunetest.Eventually(t, "n3 is unreachable or has left", func() bool {
				x = explain(t, nodes[0], "k")
				return len(x.Copies) == 2 || x.Copies[2].Error != ""
			})
			if x.Get != "miss" {
				t.Errorf("%+v", x)
			}
			for path, want := range map[string]int{"/explain": 400, "/explain?key=" + strings.Repeat("k", 251): 400} {
				if code, body := httpGet(t, nodes[0], path); code != want {
					t.Errorf("%.20s: %d %s", path, code, body)
				}
			}
			if code, _ := httpDo(t, nodes[0], "POST", "/explain?key=k", ""); code != 405 {
				t.Errorf("POST: %d", code)
			}
		})
	}
}

// A get without a quorum is rejected, and the peers that do not respond are named.
func TestExplainWithoutQuorum(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		nodes := startThree(t, consistency.Linearizable, func(i int, cfg *Config) {
			cfg.DataDir = t.TempDir() // else a stopped controller is removed from the voters
		})
		closeAll(nodes[1:]...)
		attunetest.Eventually(t, "the quorum is lost", func() bool { return nodes[0].Ready() != nil })
		x := explain(t, nodes[0], "k")
		if x.Get != "refused" || !strings.Contains(x.Why, "quorum") {
			t.Errorf("%+v", x)
		}
	})
}

func TestExplainOfOneAlone(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	cfg.Admin = "127.0.0.1:0"
	cfg.Level = consistency.Eventual
	n := start(t, cfg)
	dial(t, n).ask("set k 0 0 1\r\nv\r\n", "STORED\r\n")
	if x := explain(t, n, "k"); x.Get != "hit" || len(x.Copies) != 1 || x.Home != "" || x.Leader != "" {
		t.Errorf("%+v", x)
	}
}

func TestExplainBytesThatAreLost(t *testing.T) {
	t.Parallel()
	m := attunetest.StartMemcached(t)
	cfg := testConfig(t)
	cfg.Admin, cfg.Backend, cfg.HotCache = "127.0.0.1:0", "memcached://"+m.Addr+patient, 0
	n := start(t, cfg)
	dial(t, n).ask("set k 0 0 1\r\nv\r\n", "STORED\r\n")
	if x := explain(t, n, "k"); x.Get != "hit" || x.Copies[0].Bytes != replica.InStore {
		t.Errorf("%+v", x)
	}
	m.Kill()
	if x := explain(t, n, "k"); x.Get != "refused" || x.Copies[0].Bytes != replica.Unknown || x.Copies[0].StoreError == "" {
		t.Errorf("%+v", x)
	}
}
