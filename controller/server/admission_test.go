package server

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/env"
)

func TestAdmission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := config.Default()
		cfg.MemoryLimit = 0
		e := env.New(cfg, nil)
		w := &newQueues(e).heavy
		w.bytes.SetLimit(4 * leastWindow)
		continued := make(chan int, 100)
		tickets := make([]ticket, 20)
		enter := func(i int) bool { return w.enter(&tickets[i], leastWindow, time.Now(), func() { continued <- i }) }
		leave := func(i int, failed bool) {
			w.resize(&tickets[i], 1, time.Now())
			w.leave(&tickets[i], failed, time.Now())
		}
		for i := range tickets {
			if admitted := enter(i); admitted != (i < 4) {
				t.Fatalf("batch %d: admitted %v", i, admitted)
			}
		}

		if w.endWait(&tickets[4]) { // its client has gone
			t.Error("a batch that still waits is admitted")
		}
		leave(0, false)
		if next := <-continued; next != 5 || !w.endWait(&tickets[5]) {
			t.Errorf("batch %d is next", next)
		}

		time.Sleep(cfg.OpTimeout / 2)
		before := w.bytes.Limit()
		leave(1, false)
		leave(2, false)
		if w.bytes.Limit() != before/2 || len(continued) > 0 {
			t.Errorf("after slow batches the window has gone from %d to %d, and %d have continued", before, w.bytes.Limit(), len(continued))
		}

		time.Sleep(cfg.OpTimeout + 2*queueTick) // none completes
		synctest.Wait()
		if w.endWait(&tickets[6]) || w.endWait(&tickets[19]) || w.length.Load() > 0 || len(continued) != 14 {
			t.Errorf("%d still wait, and %d have continued", w.length.Load(), len(continued))
		}

		leave(3, true)
		enter(6)
		enter(7)
		time.Sleep(2 * queueTick)
		synctest.Wait()
		if len(continued) != 15 || w.endWait(&tickets[7]) {
			t.Error("a batch waits although those before it time out")
		}
		leave(5, true)
		leave(6, true)
		if w.bytes.Used() != 0 {
			t.Errorf("%d bytes run", w.bytes.Used())
		}
	})
}

// However long a batch waits, it is not refused while others complete.
func TestAQueueThatMovesRefusesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := config.Default()
		cfg.MemoryLimit = 0
		e := env.New(cfg, nil)
		q := &newQueues(e).heavy.queue
		tickets := make([]ticket, 100)
		for i := range tickets {
			q.enter(&tickets[i], leastWindow, time.Now(), func() {})
		}
		for i := range tickets {
			if i > 0 && !q.endWait(&tickets[i]) {
				t.Fatalf("batch %d is not admitted", i)
			}
			time.Sleep(cfg.OpTimeout / 2)
			q.leave(&tickets[i], false, time.Now())
		}
	})
}

// Although no batch waits, a window grows to what the links are known to carry in a quarter of op-timeout.
func TestWindowGrowsBeforeItIsFull(t *testing.T) {
	const batch = leastWindow / 4
	for took, want := range map[time.Duration]int64{time.Millisecond: 16 << 20, 25 * time.Millisecond: 9 * batch, 100 * time.Millisecond: leastWindow} {
		w, now := &newQueues(env.New(config.Default(), nil)).heavy, time.Now()
		for range 1000 {
			var one ticket
			w.enter(&one, batch, now, nil)
			now = now.Add(took)
			w.resize(&one, 1, now)
			w.leave(&one, false, now)
		}
		if got := w.bytes.Limit(); got != want {
			t.Errorf("batches take %v: the window has %d bytes, want %d", took, got, want)
		}
	}
}

func TestCostOfAWrite(t *testing.T) {
	for _, c := range []struct {
		value, result int
		sharded       bool
		want          int
	}{{1000, 0, true, 1000}, {100_000, 0, false, 100_000}, {100_000, 0, true, 300_000}, {0, 100_000, true, 100_000}} {
		if got := costOfWrite(&attune.Op{Value: make([]byte, c.value)}, c.result, c.sharded); got != writeCost+c.want {
			t.Errorf("%+v: %d", c, got)
		}
	}
}
