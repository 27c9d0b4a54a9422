package controller

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
)

// A loop that waits for its clients itself still lets the garbage collector and new connections in.
func TestLoopWithOneThread(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	cfg := testConfig(t)
	cfg.Threads = 1
	n := start(t, cfg)
	c := dial(t, n)
	c.set("n", []byte("0"))
	time.Sleep(150 * time.Millisecond)
	for i := 1; i <= 100; i++ {
		c.ask("incr n 1\r\n", fmt.Sprint(i, "\r\n"))
		if i%25 == 0 {
			runtime.GC()
		}
	}
	dial(t, n).ask("incr n 1\r\n", "101\r\n")
}

// TestSocketCallsOneByOne, where the system has no room for batches: everything works, and
// the controller says that it costs more.
func TestSocketCallsOneByOne(t *testing.T) {
	t.Parallel()
	for calls, together := range map[int]float64{0: 1, 1 << 30: 0} {
		core, logs := observer.New(zap.WarnLevel)
		cfg := testConfig(t)
		cfg.Log, cfg.Threads, cfg.Hooks.SocketCalls, cfg.Admin = zap.New(core), 2, calls, "127.0.0.1:0"
		n := start(t, cfg)
		var clients []*client
		for i := range 10 {
			c := dial(t, n)
			c.send(fmt.Sprintf("set k%d 0 0 1\r\n%d\r\nget k%d\r\n", i, i, i))
			clients = append(clients, c)
		}
		for i, c := range clients {
			c.want(fmt.Sprintf("STORED\r\nVALUE k%d 0 1\r\n%d\r\nEND\r\n", i, i))
		}
		if got := sample(t, metrics(t, n), "attune_socket_calls_batched").GetGauge().GetValue(); got != together {
			t.Errorf("attune_socket_calls_batched is %v, want %v", got, together)
		}
		if said := logs.FilterMessageSnippet("several socket calls").Len(); said != int(1-together) {
			t.Errorf("said %d times", said)
		}
	}
}
