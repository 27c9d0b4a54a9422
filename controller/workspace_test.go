package controller

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"

	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/test/attunetest"
)

// awaitRepaid waits until the connections of n hold nothing of its budget.
func awaitRepaid(t *testing.T, n *Node) {
	t.Helper()
	attunetest.Eventually(t, "the memory is repaid", func() bool {
		b := n.env.Budget
		return b.Commands.Used() == 0 && b.Uploads.Used() == 0 && b.Replies.Used() == 0
	})
}

// With room for one workspace and one upload, connections take turns, and get the same replies.
func TestCrowdedConnections(t *testing.T) {
	attunetest.Slow(t)
	t.Parallel()
	p := newPKI(t)
	eachDriver(t, func(t *testing.T, cfg Config) {
		own := p.config()
		cfg.Listen, cfg.TLS = own.Listen, own.TLS
		n := start(t, cfg)
		for _, account := range []*budget.Account{&n.env.Budget.Commands, &n.env.Budget.Uploads, &n.env.Budget.Replies} {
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
			for _, end := range []int{2 << 10, 4<<10 - 64} {
				for total := end - 1; total <= end+1; total++ {
					size := total - len("set k 0 0 1234\r\n\r\n")
					c.ask(fmt.Sprintf("set k 0 0 %d\r\n%s\r\n", size, strings.Repeat("v", size)), "STORED\r\n")
				}
			}
		}
		awaitRepaid(t, n)
	})
}

func TestBudgetFollowsAReload(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	n := start(t, cfg)
	cfg.MemoryLimit = 256 << 20
	if err := n.Reconfigure(cfg); err != nil {
		t.Fatal(err)
	}
	if got := n.env.Budget.Uploads.Limit(); got != 7<<20 {
		t.Errorf("uploads have %d bytes", got)
	}
}
