package controller

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/test/simnet"
)

// A get of keys in all shards is one trace, with the steps of the local shard and a hop for each peer.
func TestTraceOverShards(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		collector := newOtelCollector(t)
		nodes := startThree(t, consistency.Linearizable, func(i int, cfg *Config) {
			cfg.Shards, cfg.Replicas = 3, 1
			exporting(collector, 1)(i, cfg)
		})
		get, shards := "get", make(map[int]bool)
		for i := 0; len(shards) < 3; i++ {
			key := attune.Key{Text: fmt.Append(nil, "k", i)}
			if number := nodes[0].gate.Table().Number(&key); !shards[number] {
				get, shards[number] = get+" "+string(key.Text), true
			}
		}
		dial(t, nodes[1]).comesTo(get, "END")
		dial(t, nodes[0]).ask(get+"\r\n", "END\r\n")
		root, spans := collector.root(t, "n1", "get", 1)
		find(t, spans, "n1", "read index", root.SpanID)
		if hops := slices.DeleteFunc(spans, func(s *otelSpan) bool { return s.Name != "hop" }); len(hops) != 2 {
			t.Errorf("%d hops, want 2", len(hops))
		}
	})
}

// A keyspace at another level than the default shows in its traces, and in the settings that apply to it.
func TestKeyspaceShowsItsLevel(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		collector := newOtelCollector(t)
		cfg := clusterConfig(t, consistency.Linearizable)
		cfg.Keyspaces = tableOf(t, "e: level=eventual")
		exporting(collector, 1)(0, &cfg)
		c := dial(t, start(t, cfg))
		c.ask("mg e:k\r\n", "EN\r\n")
		if root, _ := collector.root(t, "n1", "get", 1); attrOf(root.Attributes, "attune.level") != "eventual" {
			t.Errorf("the trace has the level %q", attrOf(root.Attributes, "attune.level"))
		}
		if acks := c.stats("settings")["write_acks"]; acks != "1" {
			t.Errorf("write_acks is %q", acks)
		}
	})
}

// The trace of an operator names the level of its key, and does not take the metadata group for the key's shard.
func TestTraceOfAnOperatorInAKeyspace(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		cfg := clusterConfig(t, consistency.Linearizable)
		cfg.Keyspaces, cfg.Admin = tableOf(t, "e: level=eventual"), "127.0.0.1:0"
		n := start(t, cfg)
		for command, level := range map[string]string{
			"set e:k 0 0 1\r\nv\r\n": "eventual",
			"get e:k k\r\n":          "eventual",
			"mg k\r\n":               "linearizable",
			"mn\r\n":                 "linearizable",
		} {
			code, body := httpDo(t, n, "POST", "/trace", command)
			var got admin.Traced
			if err := json.Unmarshal([]byte(body), &got); code != 200 || err != nil {
				t.Fatalf("%q: %d %s: %v", command, code, body, err)
			}
			if got.Level != level || !strings.Contains(got.Lacks, "the key's shard") {
				t.Errorf("%q: level %q, not measured: %q", command, got.Level, got.Lacks)
			}
		}
	})
}
