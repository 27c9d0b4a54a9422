package controller

import (
	"fmt"
	"slices"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
)

// A get of keys in all shards is one trace, with the steps of the local shard and a hop for each peer.
func TestTraceOverShards(t *testing.T) {
	t.Parallel()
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
}

// A keyspace at another level than the default shows in its traces, and in the settings that apply to it.
func TestKeyspaceShowsItsLevel(t *testing.T) {
	t.Parallel()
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
}
