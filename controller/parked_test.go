package controller

import (
	"fmt"
	"strings"
	"testing"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/enginetest"
)

// TestFailedBarrierIsNotTriedForEveryRead: but for the next that are received.
func TestFailedBarrierIsNotTriedForEveryRead(t *testing.T) {
	t.Parallel()
	eachHeld(t, func(t *testing.T, cfg Config, open func(Config) (*Node, *enginetest.Held)) {
		n, engine := open(cfg)
		c := dial(t, n)
		c.send(strings.Repeat("get a b\r\nmg a v\r\n", 50) + "mn\r\n")
		engine.Next(t, "barrier").Finish(enginetest.ErrMoody)
		c.want(strings.Repeat("SERVER_ERROR not today\r\n", 100) + "MN\r\n")
		engine.Quiet(t)
		c.send("get a\r\n")
		engine.Next(t, "barrier").Answer()
		c.want("END\r\n")
		// A key that is too long ends its command: the next one is answered again.
		c.send("get a " + strings.Repeat("k", 251) + "\r\nget a\r\nmn\r\n")
		engine.Next(t, "barrier").Finish(enginetest.ErrMoody)
		c.want("SERVER_ERROR not today\r\nSERVER_ERROR not today\r\nMN\r\n")
		// A write is none of its business.
		c.send("get a\r\nset a 0 0 1\r\n1\r\nget a\r\n")
		engine.Next(t, "barrier").Finish(enginetest.ErrMoody)
		engine.Next(t, "write").Answer()
		engine.Next(t, "barrier").Answer()
		c.want("SERVER_ERROR not today\r\nSTORED\r\nVALUE a 0 1\r\n1\r\nEND\r\n")
	})
}

// TestRepliesStayAlignedWhenRequestsFail: each command has its own reply, or the
// failure in place of it.
func TestRepliesStayAlignedWhenRequestsFail(t *testing.T) {
	t.Parallel()
	for _, goroutines := range []bool{false, true} {
		t.Run(fmt.Sprint("goroutines=", goroutines), func(t *testing.T) {
			cfg := testConfig(t)
			cfg.Hooks.Goroutines = goroutines
			cfg.Hooks.Wrap = func(e consistency.Engine) consistency.Engine {
				l := &enginetest.Later{Engine: e, Fails: 30}
				t.Cleanup(l.Check(t))
				return l
			}
			c := dial(t, start(t, cfg))
			const failure = "SERVER_ERROR not today"
			failures, successes := 0, 0
			for round := range 30 {
				var ask strings.Builder
				for i := range 40 {
					fmt.Fprintf(&ask, "set k%d 0 0 6\r\n%02d.%03d\r\nget k%d none k%d\r\nmg n%d.%d N30 k\r\ngat 0 k%d k%d\r\nmn\r\n", i, round, i, i, i, round, i, i, i)
				}
				go c.Write([]byte(ask.String()))
				is := func(got, want string) bool {
					t.Helper()
					if got == failure {
						failures++
						return false
					}
					if got != want {
						t.Fatalf("%q, want %q", got, want)
					}
					successes++
					return true
				}
				for i := range 40 {
					stored := is(c.line(), "STORED")
					values := func() { // those of a get; after a failed set, of an older one
						t.Helper()
						line := c.line()
						for ; strings.HasPrefix(line, "VALUE "); line = c.line() {
							is(line, fmt.Sprintf("VALUE k%d 0 6", i))
							if value := c.line(); stored && value != fmt.Sprintf("%02d.%03d", round, i) {
								t.Fatalf("%q right after it was set to something else", value)
							}
						}
						is(line, "END")
					}
					values()
					is(c.line(), fmt.Sprintf("HD kn%d.%d W", round, i))
					values()
					if line := c.line(); line != "MN" {
						t.Fatalf("%q, want MN", line)
					}
				}
			}
			if failures < 100 || successes < 100 {
				t.Errorf("%d failures, %d successes: that proves little", failures, successes)
			}
		})
	}
}
