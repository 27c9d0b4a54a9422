package sim

import (
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/lab/history"
)

func TestSimStrongerReadFailsAfterARestartWithinACut(t *testing.T) {
	for name, shards := range map[string]int{"one shard": 0, "shards": 2} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, []consistency.Level{causal, eventual}, shape{controllers: 3, shards: shards, durable: true}, func(w *world) {
				key := w.fill(w.n(3), "k", 1, "old")[0]
				w.awaitReplication()
				w.partition(w.n(3))
				w.kill(w.n(3))
				w.start(w.n(3))
				w.fill(w.n(1), "k", 1, "new")
				time.Sleep(40 * time.Second)
				w.say(w.n(3), "mg "+key+" v\r\n", "VA 3\r\nold\r\n")
				read := history.Op{Kind: history.Get, Key: key, Read: history.ReadOptions{Level: "linearizable"}}
				if out := w.do(w.n(3), read); out.Status != history.Unknown {
					w.t.Errorf("within the cut, it gets %v", out)
				}
				w.heal()
				time.Sleep(30 * time.Second) // the searches for members have become rare
				if out := w.do(w.n(3), read); out.Value != "new" {
					w.t.Errorf("after the cut, it gets %v", out)
				}
			})
		})
	}
}
