package controller

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestAdmission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg, e := Default(), new(env)
		cfg.MemoryLimit = 64 << 20
		e.conf.Store(&cfg)
		a := &admission{env: e, window: firstWindow}
		continued := make(chan int, 100)
		tickets := make([]ticket, 20)
		for i := range tickets {
			tickets[i].done = func() { continued <- i }
			if admitted := a.enter(&tickets[i], firstWindow/4, time.Now()); admitted != (i < 4) {
				t.Fatalf("batch %d: admitted %v", i, admitted)
			}
		}

		a.leave(&tickets[4], 1, time.Now()) // its client has gone
		if !a.leave(&tickets[0], 1, time.Now()) {
			t.Error("a connection goes on although the queue is over its budget")
		}
		a.pause(&tickets[0])
		if next := <-continued; next != 5 || a.refused(&tickets[5]) {
			t.Errorf("batch %d is next", next)
		}

		time.Sleep(cfg.OpTimeout / 2)
		before := a.window
		a.leave(&tickets[1], 1, time.Now())
		a.leave(&tickets[2], 1, time.Now())
		if a.window != before/2 || len(continued) > 0 {
			t.Errorf("after slow batches the window has gone from %d to %d, and %d have continued", before, a.window, len(continued))
		}

		time.Sleep(cfg.OpTimeout + 2*admissionTick) // none completes
		synctest.Wait()
		if !a.refused(&tickets[6]) || !a.refused(&tickets[19]) || a.queueLength() > 0 || len(continued) != 15 {
			t.Errorf("%d still wait, and %d have continued", a.queueLength(), len(continued))
		}
		a.leave(&tickets[3], 1, time.Now())
		a.leave(&tickets[5], 1, time.Now())
		if a.running != 0 || a.queued != 0 {
			t.Errorf("%d bytes run, and %d wait", a.running, a.queued)
		}
	})
}
