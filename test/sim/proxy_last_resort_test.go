package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// Without a quorum, a sequential connection can read only on the link that it has. A write that is given up must not cost it that.
func TestSimReadsOutlastAPauseOfTheLastController(t *testing.T) {
	for _, shards := range []int{0, 2} {
		for _, pause := range []time.Duration{1900 * time.Millisecond, 3200 * time.Millisecond, 20 * time.Second} {
			t.Run(fmt.Sprint("shards=", shards, ",pause=", pause), func(t *testing.T) {
				everyLevel(t, orderedLevels[1:], shape{controllers: 3, shards: shards, durable: true}, func(w *world) {
					proxy, last := w.startProxies()[0], w.n(1)
					time.Sleep(time.Second)
					writer := w.pipelineTo(proxy)
					w.must(writer.ask(setOf("k", "v"), "STORED\r\n"))
					var readers []*pipeline
					for i := range 5 {
						readers = append(readers, w.pipelineTo(proxy))
						w.must(readers[i].ask("get k\r\n", hit("k", "v")))
					}
					w.kill(w.except(last)...)
					time.Sleep(5 * time.Second)

					w.freeze(last)
					fmt.Fprint(writer, setOf("other", "v"))
					time.Sleep(pause)
					last.setFrozen(false)
					writer.SetDeadline(time.Now().Add(patience))
					if reply, err := writer.replies.ReadString('\n'); !strings.HasPrefix(reply, "SERVER_ERROR") {
						w.t.Errorf("the write gets %q, %v", reply, err)
					}
					time.Sleep(time.Second)
					for _, reader := range readers {
						w.must(reader.ask("get k\r\n", hit("k", "v")))
					}
					w.start(w.except(last)...)
				})
			})
		}
	}
}
