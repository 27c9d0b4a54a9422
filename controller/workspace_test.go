package controller

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/attunetest"
	"github.com/attunekv/attune/internal/budget"
)

// awaitRepaid waits until the connections of n hold nothing of its budget.
func awaitRepaid(t *testing.T, n *Node) {
	t.Helper()
	attunetest.Eventually(t, "the memory is repaid", func() bool {
		qs := n.server.queues
		held := []int64{n.budget.Commands.Used(), n.budget.Uploads.Used(), n.budget.Replies.Used(), qs.light.bytes.Used(), qs.heavy.bytes.Used()}
		return qs.length() == 0 && [5]int64(held) == [5]int64{}
	})
}

// With room for one workspace and one upload, connections take turns, and get the same replies.
func TestCrowdedConnections(t *testing.T) {
	t.Parallel()
	p := newPKI(t)
	eachDriver(t, func(t *testing.T, cfg Config) {
		own := p.config()
		cfg.Listen, cfg.TLS = own.Listen, own.TLS
		n := start(t, cfg)
		for _, account := range []*budget.Account{&n.budget.Commands, &n.budget.Uploads, &n.budget.Replies} {
			account.SetLimit(1)
		}
		var clients sync.WaitGroup
		for seed := range uint64(4) {
			c := plain(t, n)
			if seed%2 == 1 {
				c = p.dial(t, n, nil)
			}
			commands, replies := mixedPipeline(seed)
			clients.Go(func() { io.WriteString(c, commands) }) // the read reports an error
			clients.Go(func() {
				got := make([]byte, len(replies))
				if _, err := io.ReadFull(c, got); err != nil || string(got) != replies {
					t.Errorf("client %d has got other replies: %v", seed, err)
					c.Close()
				}
			})
		}
		clients.Wait()

		// A command may end exactly where a small buffer does, or a batched read.
		for _, c := range []*client{plain(t, n), p.dial(t, n, nil)} {
			for _, end := range []int{smallIn, 4<<10 - 64} {
				for total := end - 1; total <= end+1; total++ {
					size := total - len("set k 0 0 1234\r\n\r\n")
					c.ask(fmt.Sprintf("set k 0 0 %d\r\n%s\r\n", size, strings.Repeat("v", size)), "STORED\r\n")
				}
			}
		}
		awaitRepaid(t, n)
	})
}

// An upload waits for the memory of another one, until the connection of that one is interrupted.
func TestUploadsTakeTurns(t *testing.T) {
	t.Parallel()
	const size = 100 << 10
	eachDriver(t, func(t *testing.T, cfg Config) {
		n := start(t, cfg)
		n.budget.Uploads.SetLimit(size * 3 / 2)
		uploads := &n.server.queues.uploads
		stalled, waiting := dial(t, n), dial(t, n)
		stalled.send(fmt.Sprintf("set stalled 0 0 %d\r\nv", size))
		attunetest.Eventually(t, "the upload has begun", func() bool {
			uploads.receiversMu.Lock()
			defer uploads.receiversMu.Unlock()
			return len(uploads.receivers) == 1
		})
		uploads.mu.Lock()
		uploads.patience = func() time.Duration { return 0 } // however slow this machine is
		uploads.mu.Unlock()
		waiting.send(fmt.Sprintf("set waiting 0 0 %d\r\n", size))
		attunetest.Eventually(t, "the second upload waits", func() bool { return uploads.length.Load() == 1 })
		dial(t, n).ask("set light 0 0 1\r\nv\r\n", "STORED\r\n")

		uploads.interrupt()
		if _, err := stalled.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("the stalled connection: %v", err)
		}
		waiting.ask(strings.Repeat("v", size)+"\r\n", "STORED\r\n")
		awaitRepaid(t, n)
	})
}

func TestBudgetFollowsAReload(t *testing.T) {
	t.Parallel()
	cfg := testConfig()
	n := start(t, cfg)
	cfg.MemoryLimit = 256 << 20
	if err := n.Reconfigure(cfg); err != nil {
		t.Fatal(err)
	}
	if got := n.budget.Uploads.Limit(); got != 7<<20 {
		t.Errorf("uploads have %d bytes", got)
	}
}
