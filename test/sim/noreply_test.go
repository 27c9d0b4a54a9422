package sim

import (
	"io"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
)

func (w *world) sendOnly(c *pipeline, commands string) { w.must(c.ask(commands, "")) }

func TestSimOnlyAbandonedWritesAreDroppedAfterAPause(t *testing.T) {
	if pauseGroup == nil {
		t.Skip("timers stop only on the runtime of make scenarios")
	}
	const refusal = "SERVER_ERROR this controller was stopped for some seconds; try again\r\n"
	pause := func(w *world) {
		m := w.machines[len(w.machines)-1]
		connect := func(key string) *pipeline {
			c := w.pipeline(m)
			w.must(c.ask("set "+key+" 0 0 1\r\nv\r\n", "STORED\r\n"))
			return c
		}
		staying, gone, busy := connect("staying"), connect("gone"), connect("busy")
		defer staying.Close()
		defer busy.Close()
		time.Sleep(time.Second)
		w.freeze(m)
		w.sendOnly(staying, "delete busy\r\ndelete staying noreply\r\ndelete busy\r\n")
		w.sendOnly(gone, "delete gone noreply\r\n")
		gone.Close()
		w.sendOnly(busy, "delete busy\r\nm") // its input never ends with a whole command
		time.Sleep(1500 * time.Millisecond)
		w.heal()

		w.must(staying.ask("get staying\r\n", refusal+refusal+"END\r\n"))
		w.must(busy.ask("", refusal))
		w.must(busy.ask("n\r\ndelete busy\r\nm", "MN\r\nDELETED\r\n"))
		if len(w.machines) == 1 {
			w.say(m, "mg gone\r\n", "EN\r\n")
		} else {
			w.say(m, "mg gone\r\n", "HD\r\n")
		}
	}
	everyLayout(t, shape{controllers: 3}, pause)
	t.Run("alone", func(t *testing.T) { twoLayouts(t, shape{controllers: 1}, pause) })
}

// linearizableLayouts runs a test on three controllers, with one shard and with several.
func linearizableLayouts(t *testing.T, test func(w *world)) {
	for name, shards := range map[string]int{"one shard": 0, "shards": 2} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, []consistency.Level{linearizable}, shape{controllers: 3, shards: shards}, test)
		})
	}
}

func TestSimFailedNoReplyFailsTheNextCommand(t *testing.T) {
	linearizableLayouts(t, func(w *world) {
		w.partition(w.n(3))
		c := w.pipeline(w.n(3))
		defer c.Close()
		w.must(c.ask("delete k noreply\r\nmg k Pread=eventual\r\nmn\r\n", earlierWriteFailed+"MN\r\n"))
		w.sendOnly(c, "mn\r\ndelete k noreply\r\nmn\r\n")
		if replies, err := io.ReadAll(c); err != nil || string(replies) != "MN\r\n" {
			w.t.Errorf("mn gets %q, %v", replies, err)
		}
		w.heal()
	})
}
