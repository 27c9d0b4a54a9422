package controller

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune/controller/session"
	"github.com/attunekv/attune/test/attunetest"
)

func TestLargeValues(t *testing.T) {
	t.Parallel()
	eachDriver(t, func(t *testing.T, cfg Config) {
		c := dial(t, start(t, cfg))
		for i, size := range []int{32<<10 - 2, 32<<10 - 1, 32 << 10, 32<<10 + 1, session.InputSize - 1, session.InputSize, session.InputSize + 1, 64 << 10, 1<<20 - 1, 1 << 20} {
			// Something small behind and before each, all in one write.
			key, v := fmt.Sprint("k", size), pattern(size, i)
			c.ask(fmt.Sprintf("set s 0 0 1\r\n%d\r\nset %s 3 0 %d\r\n%s\r\nget s\r\nget %s s %s\r\nmn\r\n", i, key, size, v, key, key),
				fmt.Sprintf("STORED\r\nSTORED\r\nVALUE s 0 1\r\n%d\r\nEND\r\nVALUE %s 3 %d\r\n%s\r\nVALUE s 0 1\r\n%d\r\nVALUE %s 3 %d\r\n%s\r\nEND\r\nMN\r\n",
					i, key, size, v, i, key, size, v))
		}
	})
}

// TestRepliesSurviveOverwriting: a large value that a reply refers to is not
// disturbed by what the same pipeline does to its key next.
func TestRepliesSurviveOverwriting(t *testing.T) {
	t.Parallel()
	eachDriver(t, func(t *testing.T, cfg Config) {
		c := dial(t, start(t, cfg))
		var ask, reply bytes.Buffer
		for i := range 60 {
			v := pattern(32<<10+i%3*1000, i)
			small := pattern(100+i, i)
			fmt.Fprintf(&ask, "set k 0 0 %d\r\n%s\r\nget k\r\nset j 0 0 %d\r\n%s\r\nget j\r\n", len(v), v, len(small), small)
			fmt.Fprintf(&reply, "STORED\r\nVALUE k 0 %d\r\n%s\r\nEND\r\nSTORED\r\nVALUE j 0 %d\r\n%s\r\nEND\r\n", len(v), v, len(small), small)
			if i%4 == 3 {
				ask.WriteString("delete k\r\nget k\r\n")
				reply.WriteString("DELETED\r\nEND\r\n")
			}
		}
		go c.Write(ask.Bytes())
		c.want(reply.String())
	})
}

func TestTooLargeIsSwallowed(t *testing.T) {
	t.Parallel()
	eachDriver(t, func(t *testing.T, cfg Config) {
		c := dial(t, start(t, cfg))
		const refusal = "SERVER_ERROR object too large for cache\r\n"
		over := strings.Repeat("get k\r\n", 1<<18) // would be commands, were it not swallowed
		c.set("k", []byte("old"))
		c.ask(fmt.Sprintf("add k 0 0 %d\r\n%s\r\nget k\r\n", len(over), over), refusal+"VALUE k 0 3\r\nold\r\nEND\r\n")
		c.ask(fmt.Sprintf("set k 0 0 %d\r\n%s\r\nget k\r\n", len(over), over), refusal+"END\r\n")
		c.set("k", []byte("old"))
		c.ask(fmt.Sprintf("ms k %d\r\n%s\r\nmg k v\r\n", len(over), over), refusal+"EN\r\n")
		c.ask(fmt.Sprintf("set k 0 0 %d\r\n%s\r\nget k\r\n", cfg.MaxItemSize, over[:cfg.MaxItemSize]),
			"STORED\r\n"+fmt.Sprintf("VALUE k 0 %d\r\n%s\r\nEND\r\n", cfg.MaxItemSize, over[:cfg.MaxItemSize]))
	})
}

// watchHeap samples the heap until the returned function is called, which says
// how far it rose above where it was.
func watchHeap() (rise func() uint64) {
	heap := func() uint64 {
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	runtime.GC()
	base := heap()
	var most atomic.Uint64
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for {
			most.Store(max(most.Load(), heap()))
			select {
			case <-stop:
				return
			case <-time.After(2 * time.Millisecond):
			}
		}
	}()
	return func() uint64 {
		close(stop)
		<-done
		return max(most.Load(), base) - base
	}
}

func TestBulkHugeValueIsNotBufferedTwice(t *testing.T) {
	const size = 20 << 20
	for _, goroutines := range []bool{false, true} {
		t.Run(fmt.Sprint("goroutines=", goroutines), func(t *testing.T) {
			cfg := testConfig(t)
			cfg.MaxItemSize = 32 << 20
			cfg.Hooks.Goroutines = goroutines
			c := dial(t, start(t, cfg))
			piece := pattern(1<<20, 3)

			rise := watchHeap()
			c.send(fmt.Sprintf("set k 0 0 %d\r\n", size))
			for range size / len(piece) {
				if _, err := c.Write(piece); err != nil {
					t.Fatal(err)
				}
			}
			c.ask("\r\n", "STORED\r\n")
			if r := rise(); r > 2*size {
				t.Errorf("heap rose by %d MiB while %d MiB were stored", r>>20, size>>20)
			} else {
				t.Logf("heap rose by %.1f MiB while %d MiB were stored", float64(r)/(1<<20), size>>20)
			}

			rise = watchHeap()
			c.ask("get k\r\n", fmt.Sprintf("VALUE k 0 %d\r\n", size))
			got := make([]byte, len(piece))
			for i := range size / len(piece) {
				if _, err := io.ReadFull(c.r, got); err != nil || !bytes.Equal(got, piece) {
					t.Fatalf("MiB %d differs (%v)", i, err)
				}
			}
			c.want("\r\nEND\r\n")
			if r := rise(); r > size/2 {
				t.Errorf("heap rose by %d MiB while %d MiB were read", r>>20, size>>20)
			}
		})
	}
}

// TestBulkSlowReadersAreBounded: clients that ask for much and read nothing cost their reply buffers
// and no more, and delay no other client.
func TestBulkSlowReadersAreBounded(t *testing.T) {
	const slow = 20
	eachDriver(t, func(t *testing.T, cfg Config) {
		n := start(t, cfg)
		c := dial(t, n)
		var big, mixed strings.Builder // different keys: equal ones may share memory
		for i := range 32 {
			c.set(fmt.Sprint("big", i), pattern(1<<20, i))
			fmt.Fprintf(&big, "get big%d\r\n", i)
			fmt.Fprintf(&mixed, "mg big%d v\r\nget mid mid mid mid\r\n", i)
		}
		c.set("mid", pattern(10<<10, 2))
		before := heapInUse()
		var sent sync.WaitGroup
		for i := range slow {
			d := dial(t, n)
			d.Conn.(*net.TCPConn).SetReadBuffer(4 << 10)
			ask := strings.Repeat([]string{big.String(), "get mid\r\n", mixed.String()}[i%3], 5000)
			d.SetWriteDeadline(time.Now().Add(500 * time.Millisecond))
			sent.Go(func() { io.WriteString(d, ask) })
		}
		for worst, i := time.Duration(0), 0; i < 200; i++ {
			began := time.Now()
			c.ask("get none\r\nset x 0 0 1\r\nx\r\n", "END\r\nSTORED\r\n")
			worst = max(worst, time.Since(began))
			if worst > stuck {
				t.Fatalf("others waited %v", worst)
			}
		}
		sent.Wait()
		time.Sleep(300 * time.Millisecond) // for the node to do its worst
		// Each may hold session.HighWater of copied replies, one value by reference (or its
		// own copy, where it comes over a network) and a workspace.
		perClient := int64(3*replyBuffer + session.InputSize + 128<<10)
		if cfg.Backend != "embedded" {
			perClient += 1 << 20
		}
		grown := heapInUse() - before
		t.Logf("%d clients hold %.1f MiB of heap", slow, float64(grown)/(1<<20))
		if bound := slow * perClient; grown > bound {
			t.Errorf("%d clients hold %d MiB of heap, more than %d", slow, grown>>20, bound>>20)
		}
		if got := n.server.Stats().Open; got != slow+1 {
			t.Errorf("%d connections, want %d: a slow one is no reason to close it", got, slow+1)
		}
	})
}

func TestIdleTimeout(t *testing.T) {
	t.Parallel()
	const timeout = 400 * time.Millisecond
	eachDriver(t, func(t *testing.T, cfg Config) {
		n := start(t, cfg)
		setTimeout := func(d time.Duration) {
			cfg.IdleTimeout = d
			if err := n.Reconfigure(cfg); err != nil {
				t.Fatal(err)
			}
		}
		first := dial(t, n)
		first.set("big", pattern(1<<20, 1))
		first.Close()
		attunetest.Eventually(t, "the first connection is gone", func() bool { return n.server.Stats().Open == 0 })
		setTimeout(timeout)

		lastUse := time.Now()
		used, deaf, silent, half := dial(t, n), dial(t, n), dial(t, n), dial(t, n)
		deaf.Conn.(*net.TCPConn).SetReadBuffer(4 << 10)
		deaf.send(strings.Repeat("get big\r\n", 50)) // and does not read
		half.send("set k 0 0 10\r\nhal")
		late := 0 // how often a busy machine has kept the test from using its connection
		attunetest.Eventually(t, "only the one in use is left", func() bool {
			began := time.Now()
			io.WriteString(used, "get none\r\n") // the read reports an error
			if line, err := used.r.ReadString('\n'); line != "END\r\n" {
				if idle := time.Since(lastUse); err == nil || idle < timeout/2 {
					t.Fatalf("%q, %v, %v after the last use", line, err, idle)
				}
				late, lastUse = late+1, time.Now()
				used = dial(t, n)
				return false
			}
			lastUse = began
			return n.server.Stats().Accepted == uint64(5+late) && n.server.Stats().Open == 1
		})
		silent.end()
		if rest, _ := io.ReadAll(half.r); len(rest) > 0 { // it is reset if it sent too late
			t.Errorf("half a command is answered: %q", rest)
		}
		setTimeout(time.Hour)
		used.Close()
		// The deaf one may fail as a writer, and the one in use may have timed out by now.
		if kicks, _ := strconv.Atoi(dial(t, n).stats("")["idle_kicks"]); kicks < 2+late || (kicks > 3+late && time.Since(lastUse) < timeout/2) {
			t.Errorf("idle_kicks is %d, of which %d were late", kicks, late)
		}
	})
}

// TestBulkGreedyReaderHoldsUpNobody: a client that reads as fast as it is served does not starve other
// clients. It never stops before them, so they would hang.
func TestBulkGreedyReaderHoldsUpNobody(t *testing.T) {
	eachDriver(t, func(t *testing.T, cfg Config) {
		n := start(t, cfg)
		c := dial(t, n)
		c.set("big", pattern(1<<20, 1))
		var greedy sync.WaitGroup
		defer greedy.Wait()
		for range 2 { // one for each loop of a small machine
			d := dial(t, n)
			defer d.Close()
			d.SetDeadline(time.Time{})
			greedy.Go(func() {
				for err := error(nil); err == nil; {
					_, err = io.WriteString(d, strings.Repeat("get big\r\n", 500))
				}
			})
			d.line()
			greedy.Go(func() { io.Copy(io.Discard, d) })
		}
		for range 50 {
			c.ask("get none\r\n", "END\r\n")
		}
	})
}
