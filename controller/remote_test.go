package controller

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/codec"
)

// FuzzExecute: what a peer asks for is executed, or refused as malformed.
func FuzzExecute(f *testing.F) {
	cfg := clusterConfig(f, consistency.Sequential)
	cfg.Shards, cfg.OpTimeout = 3, 50*time.Millisecond
	k := start(f, cfg).shards.keeper.Load()
	request := func(shard uint64, ops ...attune.Op) (b []byte) {
		b = appendSession(binary.AppendUvarint(b, shard), &attune.Session{Seen: 1, Anchored: true})
		b = appendSized(b, codec.AppendOps(nil, ops))
		for range ops {
			b = appendRule(b, &readRule{after: 1})
		}
		return b
	}
	set := attune.Op{Verb: attune.Set, Key: attune.Key{Text: []byte("k")}, Value: []byte("v")}
	get := attune.Op{Verb: attune.Get, Mode: attune.WantValue, Key: set.Key}
	for _, b := range [][]byte{
		{}, request(1, set, get), append(request(1, get), request(3, attune.Op{Verb: attune.Flush})...),
		request(0, get), request(4, get), request(1), request(1, make([]attune.Op, batchSize+1)...), request(1, set)[:5],
	} {
		f.Add(append([]byte{0, 0}, b...))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		answer, err := k.serveExecute(t.Context(), 1, b)
		if err != nil && !errors.Is(err, errBadRequest) && !errors.Is(err, errLate) {
			t.Errorf("%x: %v", b, err)
		}
		if err == nil && len(b) > 0 && len(answer) < 3 {
			t.Errorf("%x: %x", b, answer)
		}
	})
}

// A write that the network delivers after its client was told that the outcome is unknown is not executed.
func TestLateRequestIsNotExecuted(t *testing.T) {
	t.Parallel()
	nodes := startThree(t, consistency.Eventual, func(_ int, cfg *Config) { cfg.Shards, cfg.Replicas = 3, 1 })
	holder := slices.IndexFunc(nodes, func(n *Node) bool { return n.shards.route(&attune.Key{Text: []byte("k")}) != nil })
	k, sender := nodes[holder].shards.keeper.Load(), nodes[(holder+1)%3]
	c := dial(t, sender)
	c.set("k", []byte("first"))
	delayed := make(chan []byte, 1)
	k.c.HandleCall(callExecute, func(_ context.Context, _ uint64, request []byte) ([]byte, error) {
		delayed <- request
		<-k.ctx.Done()
		return nil, errLate
	})
	cfg := sender.cfg
	cfg.OpTimeout = 2 * time.Second
	if err := sender.Reconfigure(cfg); err != nil {
		t.Fatal(err)
	}
	c.ask("set k 0 0 4\r\nlate\r\n", "SERVER_ERROR "+errLate.Error()+"\r\n")
	direct := dial(t, nodes[holder])
	direct.set("k", []byte("newer"))
	if _, err := k.serveExecute(t.Context(), 0, <-delayed); err != nil {
		t.Fatal(err)
	}
	if got := direct.get("k"); string(got) != "newer" {
		t.Errorf("got %q", got)
	}
}
