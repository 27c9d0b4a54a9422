package controller

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/session"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/transport/wire"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// mixedPipeline returns commands on values of very different sizes, and their replies.
func mixedPipeline(seed uint64) (commands, replies string) {
	random := rand.New(rand.NewPCG(seed, 0))
	sizes := []int{0, 10, 10, 100, 100, 3000, 3000, 20 << 10}
	values, counters := map[string]string{}, map[string]int{}
	var in, out strings.Builder
	set := func(key string, size int) {
		values[key] = strings.Repeat(string(rune('a'+random.IntN(26))), size)
		fmt.Fprintf(&in, "set %s 0 0 %d\r\n%s\r\n", key, size, values[key])
		out.WriteString("STORED\r\n")
	}
	pick := func() string { return fmt.Sprint(seed, "k", random.IntN(40)) }
	for i := range 4 {
		set(fmt.Sprint(seed, "k", i), 200<<10)
	}
	for range 300 {
		switch key := pick(); random.IntN(6) {
		case 0:
			if len(values[key]) < 200<<10 {
				set(key, sizes[random.IntN(len(sizes))])
			}
		case 1, 2:
			counters[key]++
			fmt.Fprintf(&in, "ma n%s N0 J1 v\r\n", key)
			fmt.Fprintf(&out, "VA %d\r\n%d\r\n", len(fmt.Sprint(counters[key])), counters[key])
		default:
			in.WriteString([]string{"get", "get", "gat 0"}[random.IntN(3)])
			for range 1 + random.IntN(4) {
				key := pick()
				in.WriteString(" " + key)
				if value, ok := values[key]; ok {
					fmt.Fprintf(&out, "VALUE %s 0 %d\r\n%s\r\n", key, len(value), value)
				}
			}
			in.WriteString("\r\n")
			out.WriteString("END\r\n")
		}
	}
	return in.String(), out.String()
}

// Parts that stop early leave each command executed once, in the order of its key.
func TestPartsThatStopEarly(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		nodes := startThree(t, consistency.Linearizable, func(_ int, cfg *Config) { cfg.Shards, cfg.Replicas = 6, 1 })
		dial(t, nodes[0]).fillKeys(100) // all shards serve
		budget := &nodes[0].env.Budget.Replies
		run := func(seed uint64, others int64) {
			t.Helper()
			commands, replies := mixedPipeline(seed)
			c := dial(t, nodes[0])
			sent := make(chan struct{})
			go func() {
				defer close(sent)
				io.WriteString(c, commands) // the read reports an error
			}()
			c.want(replies)
			<-sent
			attunetest.Eventually(t, "the memory is repaid", func() bool { return budget.Used() == others })
		}
		run(1, 0)
		all := nodes[0].env.Budget.Replies.Limit()
		budget.Add(all)
		run(2, all)
		budget.Add(-all)
		var bounded atomic.Int64
		countBounded(nodes[1], &bounded)
		run(3, 0)
		if bounded.Load() == 0 {
			t.Error("no request was bounded")
		}
	})
}

// Beyond the budget, a client that does not read holds much less than a value.
func TestSlowReadersOfShardsAreBounded(t *testing.T) {
	attunetest.Slow(t)
	const slow, size = 60, 1 << 20
	nodes := startThree(t, consistency.Eventual, func(_ int, cfg *Config) {
		cfg.Shards, cfg.Replicas, cfg.MemoryLimit = 6, 1, 256<<20
	})
	c := dial(t, nodes[0])
	keys := ""
	for i := range shard.BatchSize {
		c.set(fmt.Sprint("big", i), pattern(size, i))
		keys += fmt.Sprint(" big", i)
	}
	before := heapInUse()
	var clients []*client
	for i := range slow {
		d := dial(t, nodes[0])
		d.Conn.(*net.TCPConn).SetReadBuffer(4 << 10)
		d.send([]string{"get", "gat 0"}[i%2] + keys + "\r\n")
		d.line()
		clients = append(clients, d)
	}
	var written uint64
	attunetest.Eventually(t, "the sockets are full", func() bool {
		time.Sleep(100 * time.Millisecond)
		last := written
		written = nodes[0].server.Stats().Counters[session.BytesWritten]
		return written == last && nodes[1].gate.Router().Executing()+nodes[2].gate.Router().Executing() == 0
	})
	bound := nodes[0].env.Budget.Replies.Limit() + slow*size/3
	if grown := heapInUse() - before; grown > bound {
		t.Errorf("%d clients hold %d MiB of heap, more than %d", slow, grown>>20, bound>>20)
	}
	for _, d := range clients {
		d.Close()
	}
	attunetest.Eventually(t, "the memory is repaid", func() bool { return nodes[0].env.Budget.Replies.Used() == 0 })
}

// countBounded counts the bounded requests that a controller receives.
func countBounded(n *Node, bounded *atomic.Int64) {
	n.env.Cluster.Load().HandleCall(wire.CallExecute, func(ctx context.Context, from uint64, body []byte) ([]byte, error) {
		r := wire.Reader{Rest: body}
		r.Uvarint() // the process
		r.Uvarint() // the deadline
		if shard := r.Uvarint(); shard == 0 {
			bounded.Add(1)
		}
		return n.gate.Router().ServeExecute(ctx, from, body)
	})
}
