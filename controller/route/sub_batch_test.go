package route

import (
	"strconv"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/readrule"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/kvadapter"
)

// The sub-batches of a wave are replicated concurrently, and on a peer they have one deadline.
func TestWaveExtendsABoundedSizeOfValues(t *testing.T) {
	const shards, listBytes = 64, 400 << 10 // two lists fit the share of a shard
	cfg := config.Default()
	cfg.MaxItemSize = 4 * listBytes
	e := env.New(cfg, nil)
	backend, err := kvadapter.Open("embedded")
	if err != nil {
		t.Fatal(err)
	}
	sh, err := shard.NewStorage(e).Open(t.Context(), shard.Options{Level: cfg.Level, Backend: backend, Release: backend.Close})
	if err != nil {
		t.Fatal(err)
	}
	defer sh.Close()
	for name, c := range map[string]struct {
		allowance allowance
		bytes     int // of each list
		executed  int
	}{
		"lists that fit the share":        {allowance{bounded: true}, listBytes, 2},
		"a larger list, first in a wave":  {allowance{bounded: true, first: true}, 3 * listBytes, 1},
		"a larger list in another shard":  {allowance{bounded: true}, 3 * listBytes, 0},
		"a sender that needs all results": {allowance{}, listBytes, 4},
	} {
		sub := &subBatch{local: sh, exec: shard.NewExecutor(e), allowance: c.allowance, extendable: extendableOf(shards)}
		sub.exec.Scratch = &sub.scratch
		for i := range 4 {
			key := sh.Key(strconv.Itoa(i))
			if _, err := sh.Do(t.Context(), attune.Op{Verb: attune.Set, Key: key, Value: make([]byte, c.bytes)}); err != nil {
				t.Fatal(err)
			}
			sub.add(&attune.Op{Verb: attune.Append, Key: key, Value: []byte("x")}, readrule.Rule{})
		}
		if ended := sub.step(time.Now()); !ended || len(sub.results) != c.executed {
			t.Errorf("%s: %d appends are executed, want %d; the sub-batch has ended: %v", name, len(sub.results), c.executed, ended)
		}
		if needBounds([]*subBatch{sub}) != c.allowance.bounded {
			t.Errorf("%s: a peer would not get the bound", name)
		}
	}
}
