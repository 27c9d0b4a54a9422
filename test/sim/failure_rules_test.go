package sim

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/replica/policy"
)

const earlierWriteFailed = "SERVER_ERROR outcome unknown: an earlier write with noreply has failed\r\n"

// storeNames gives each key its own name as its value.
func (w *world) storeNames(c *pipeline, keys []string) {
	for _, key := range keys {
		w.must(c.ask(fmt.Sprintf("ms %s %d\r\n%[1]s\r\n", key, len(key)), "HD\r\n"))
	}
}

// multiGet reads the keys of storeNames as Dalli does with the meta protocol, and returns those that have hit.
// Dalli takes any line but a value for the end of the response, so no other may come before MN.
func (w *world) multiGet(c *pipeline, keys []string) (hits []string) {
	w.sendOnly(c, "mg "+strings.Join(keys, " v f k q s\r\nmg ")+" v f k q s\r\nmn\r\n")
	for {
		line, err := c.replies.ReadString('\n')
		w.must(err)
		if line == "MN\r\n" {
			return hits
		}
		var key string
		if _, err := fmt.Sscanf(line, "VA %d f0 k%s", new(int), &key); err != nil {
			w.t.Fatalf("a multi-get has the line %q", line)
		}
		w.must(c.ask("", key+"\r\n"))
		hits = append(hits, key)
	}
}

func TestSimMultiGetOutlastsALostQuorum(t *testing.T) {
	linearizableLayouts(t, func(w *world) {
		all, c := keys("k", 500), w.pipeline(w.n(3))
		defer c.Close()
		w.storeNames(c, all)
		w.partition(w.n(3))
		time.AfterFunc(2*time.Second, w.heal)
		missed := len(all) - len(w.multiGet(c, all))
		if counted := w.metric(w.n(3), "attune_failed_as_miss_total", ""); missed == 0 || counted != missed {
			w.t.Errorf("%d keys have missed, and %d are counted", missed, counted)
		}
		time.Sleep(2 * time.Second)
		w.awaitHealthy()
		if hits := w.multiGet(c, all); len(hits) != len(all) {
			w.t.Errorf("afterwards, %d keys hit", len(hits))
		}
	})
}

func TestSimDeadServerFailsOnlyItsKeys(t *testing.T) {
	noHotCache := func(cfg *controller.Config) { cfg.HotCache = 0 }
	test := func(w *world) {
		all, c := keys("k", 300), w.pipeline(w.n(1))
		defer c.Close()
		w.storeNames(c, all)
		time.Sleep(time.Second)
		w.allServers[0].Kill()
		sessions := w.multiGet(c, all)
		if len(sessions) < len(all)/2 || len(sessions) == len(all) {
			w.t.Fatalf("%d of %d keys hit", len(sessions), len(all))
		}
		for i, key := range all { // an append needs the value, and so fails although writes may be queued
			w.sendOnly(c, "append "+key+" 0 0 0 noreply\r\n\r\n")
			time.Sleep(20 * time.Millisecond)
			w.sendOnly(c, "delete "+sessions[i%len(sessions)]+" noreply\r\n")
		}
		w.must(c.ask("get absent\r\nget "+strings.Join(sessions, " ")+"\r\n", earlierWriteFailed+"END\r\n"))
	}
	everyLayout(t, shape{controllers: 3, serversEach: 3, sharers: 3, tune: noHotCache}, test)
	t.Run("alone", func(t *testing.T) { twoLayouts(t, shape{controllers: 1, serversEach: 3, tune: noHotCache}, test) })
}

func TestSimNoReplyToAFullCacheStaysSilent(t *testing.T) {
	full := func(cfg *controller.Config) {
		cfg.MemoryLimit = 8 << 20
		cfg.Eviction = policy.None
	}
	twoLayouts(t, shape{controllers: 3, tune: full}, func(w *world) {
		c := w.pipeline(w.n(1))
		defer c.Close()
		w.storeNames(c, []string{"session"})
		for _, key := range keys("page", 200) {
			w.sendOnly(c, "set "+key+" 0 0 50000 noreply\r\n"+strings.Repeat("v", 50000)+"\r\n")
			w.must(c.ask("mg session\r\n", "HD\r\n"))
		}
		if w.metric(w.n(1), "attune_stores_refused_total", "no_memory") == 0 {
			w.t.Error("the cache is not full")
		}
	})
}

func TestSimStopSendsWholeLinesOrNone(t *testing.T) {
	twoLayouts(t, shape{controllers: 3}, func(w *world) {
		lastOutputs := map[string]string{
			"delete k\r\n": "SERVER_ERROR not ready: this controller is stopping\r\n",
			"get k\r\n":    "",
			"mg k v f\r\n": "",
			"md k\r\n":     "",
		}
		for command, want := range lastOutputs {
			c := w.pipeline(w.n(3))
			w.must(c.ask("mn\r\n", "MN\r\n"))
			w.tasks.Go(func() {
				defer c.Close()
				if got := c.repeatUntilFailure(command); got != want {
					w.t.Errorf("%q ends with %q, want %q", command, got, want)
				}
			})
		}
		w.restart(w.n(3))
	})
}

// repeatUntilFailure sends a command until it gets an error line or no complete line, and returns that output.
func (p *pipeline) repeatUntilFailure(command string) string {
	for {
		time.Sleep(10 * time.Millisecond)
		if _, err := io.WriteString(p, command); err != nil {
			return err.Error()
		}
		if line, err := p.replies.ReadString('\n'); err != nil || strings.Contains(line, "ERROR") {
			return line
		}
	}
}
