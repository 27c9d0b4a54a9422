package controller

import (
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/enginetest"
	"github.com/attunekv/attune/test/attunetest"
)

// TestClockIsReadBehindTheBarrier: what a barrier brings may have expired by the
// engine's clock only.
func TestClockIsReadBehindTheBarrier(t *testing.T) {
	t.Parallel()
	eachHeld(t, func(t *testing.T, cfg Config, open func(Config) (*Node, *enginetest.Held)) {
		n, engine := open(cfg)
		c := dial(t, n)
		began := time.Now()
		c.send("set k 0 100 1\r\nx\r\n")
		engine.Next(t, "write").Answer()
		c.want("STORED\r\n")
		c.send("get k\r\nmg k t\r\n")
		h := engine.Next(t, "barrier")
		engine.Skew = 50_000
		h.Answer()
		c.want("VALUE k 0 1\r\nx\r\nEND\r\n")
		if got := c.line(); !ttlLeft(got, "HD t", 50, began) {
			t.Errorf("%q, want half of the time left", got)
		}
		c.send("get k\r\n")
		h = engine.Next(t, "barrier")
		engine.Skew = 200_000
		h.Answer()
		c.want("END\r\n")
	})
}

// TestLatencyCountsTheWait, and not only the turn of the answer.
func TestLatencyCountsTheWait(t *testing.T) {
	t.Parallel()
	const wait = 60 * time.Millisecond
	for _, goroutines := range []bool{false, true} {
		cfg := testConfig(t)
		cfg.Hooks.Goroutines = goroutines
		cfg.Hooks.Wrap = func(e consistency.Engine) consistency.Engine { return &enginetest.Later{Engine: e, Delay: wait} }
		cfg.Admin = "127.0.0.1:0"
		n := start(t, cfg)
		c := dial(t, n)
		spent := func(verb string) time.Duration {
			seconds := sample(t, metrics(t, n), "attune_command_duration_seconds", verb).GetHistogram().GetSampleSum()
			return time.Duration(seconds * float64(time.Second))
		}
		c.set("k", []byte("1"))
		c.ask("get none\r\n", "END\r\n")
		for _, of := range []string{"store", "get"} {
			attunetest.Eventually(t, "it is counted", func() bool { return spent(of) > 0 })
			if got := spent(of); got < wait || got > patience {
				t.Errorf("goroutines %v: %s took %v, and waited %v", goroutines, of, got, wait)
			}
		}
	}
}
