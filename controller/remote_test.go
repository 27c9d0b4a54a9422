package controller

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/codec"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/internal/transport/wire"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/test/simnet"
)

// FuzzExecute: what a peer asks for is executed, or refused as malformed.
func FuzzExecute(f *testing.F) {
	cfg := clusterConfig(f, consistency.Sequential)
	cfg.Shards, cfg.OpTimeout = 3, 50*time.Millisecond
	router := start(f, cfg).gate.Router()
	request := func(shard uint64, ops ...attune.Op) (b []byte) {
		b = append(binary.AppendUvarint(b, shard), 1, 1) // a session
		b = wire.AppendSized(b, codec.AppendOps(nil, ops))
		for range ops {
			b = append(b, 0, 1, 0) // a rule with a cas value
		}
		return b
	}
	set := attune.Op{Verb: attune.Set, Key: attune.Key{Text: []byte("k")}, Value: []byte("v")}
	get := attune.Op{Verb: attune.Get, Mode: attune.WantValue, Key: set.Key}
	for _, b := range [][]byte{
		{}, request(1, set, get), append(request(1, get), request(3, attune.Op{Verb: attune.Flush})...),
		request(0, get), request(4, get), request(1), request(1, make([]attune.Op, shard.BatchSize+1)...), request(1, set)[:5],
	} {
		f.Add(append([]byte{0, 0}, b...))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		answer, err := router.ServeExecute(t.Context(), 1, b)
		if err != nil && !errors.Is(err, route.ErrBadRequest) && !errors.Is(err, failure.Timeout) {
			t.Errorf("%x: %v", b, err)
		}
		if err == nil && len(b) > 0 && len(answer) < 3 {
			t.Errorf("%x: %x", b, answer)
		}
	})
}

// A write that the network delivers after its client was told that the outcome is unknown is not executed.
func TestLateRequestIsNotExecuted(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		nodes := startThree(t, consistency.Eventual, func(_ int, cfg *Config) { cfg.Shards, cfg.Replicas = 3, 1 })
		holder := slices.IndexFunc(nodes, func(n *Node) bool { return n.gate.Table().Route(&attune.Key{Text: []byte("k")}) != nil })
		receiver, sender := nodes[holder], nodes[(holder+1)%3]
		c := dial(t, sender)
		c.set("k", []byte("first"))
		delayed := make(chan []byte, 1)
		receiver.env.Cluster.Load().HandleCall(wire.CallExecute, func(_ context.Context, _ uint64, request []byte) ([]byte, error) {
			delayed <- request
			<-receiver.env.Ctx.Done()
			return nil, failure.Timeout
		})
		c.ask("set k 0 0 4\r\nlate\r\n", "SERVER_ERROR "+failure.Timeout.Error()+"\r\n")
		direct := dial(t, nodes[holder])
		direct.set("k", []byte("newer"))
		if _, err := receiver.gate.Router().ServeExecute(t.Context(), 0, <-delayed); err != nil {
			t.Fatal(err)
		}
		if got := direct.get("k"); string(got) != "newer" {
			t.Errorf("got %q", got)
		}
	})
}

// A peer's write that a draining holder accepted could be in transit at its exit, and its outcome would be unknown.
func TestDrainingHolderRefusesItsPeers(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		holders, outsider := startWithOutsider(t, consistency.Eventual)
		c, draining := dial(t, outsider), holders[0]
		for _, n := range holders {
			n.env.Draining.Store(true)
		}
		c.answers("ms k 1\r\nv", "SERVER_ERROR")

		number := draining.gate.Table().Number(&attune.Key{Text: []byte("k")})
		request := fmt.Appendf(nil, `[{"shard": %d, "from": %d}]`, number, holders[1].env.Cluster.Load().ID())
		verdicts, err := outsider.env.Cluster.Load().Call(t.Context(), draining.env.Cluster.Load().ID(), wire.CallSwitch, request)
		if string(verdicts) != `["not here"]` {
			t.Errorf("a switch to it gets %s, %v", verdicts, err)
		}
	})
}

// A replica keeps a large value in the memory that it is given. If that were a request with other data, all of the request
// would stay in memory, beyond the memory limit.
func TestLargeValueDoesNotKeepALargerRequestInMemory(t *testing.T) {
	for _, level := range []consistency.Level{consistency.Eventual, consistency.Sequential} {
		simnet.Test(t, func(t *testing.T) {
			cfg := clusterConfig(t, level)
			cfg.Shards = 3
			node := start(t, cfg)
			c := dial(t, node)
			c.set("k", []byte("first"))
			key := attune.Key{Text: []byte("k")}
			value := bytes.Repeat([]byte("v"), kvadapter.Large)
			ops := []attune.Op{{Verb: attune.Set, Key: key, Value: value}, {Verb: attune.Add, Key: key, Value: value[:len(value)/16]}}
			request := []byte{0, 0, byte(node.gate.Table().Route(&key).Number), 0, 0} // no deadline, and a new session
			request = wire.AppendSized(request, codec.AppendOps(nil, ops))
			request = append(request, make([]byte, 3*len(ops))...) // the default rules
			if _, err := node.gate.Router().ServeExecute(t.Context(), 1, request); err != nil {
				t.Fatal(err)
			}
			clear(request)
			if got := c.get("k"); !bytes.Equal(got, value) {
				t.Errorf("%v: the value is %.20q after the request was overwritten", level, got)
			}
		})
	}
}
