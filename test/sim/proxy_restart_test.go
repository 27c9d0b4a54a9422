package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// A controller that starts while it is cut off has never seen its peers fail, and must miss them all the same.
func TestSimProxyAvoidsAMinorityThatHasRestarted(t *testing.T) {
	for name, s := range map[string]shape{
		"one shard": {controllers: 3, durable: true},
		"shards":    {controllers: 3, durable: true, shards: 2},
	} {
		for how, restart := range map[string]func(w *world, m *machine){
			"killed":  func(w *world, m *machine) { w.crashAndStart(time.Second, m) },
			"stopped": (*world).restart,
		} {
			t.Run(fmt.Sprint(name, ", ", how), func(t *testing.T) {
				everyLevel(t, allLevels[2:], s, func(w *world) {
					p := w.pipelineTo(w.startProxies()[0])
					w.must(p.ask("set k 0 0 1\r\nv\r\n", "STORED\r\n"))
					time.Sleep(2 * time.Second)
					w.partition(w.n(1))
					time.Sleep(15 * time.Second)
					w.must(p.ask("delete k\r\n", "DELETED\r\n"))
					restart(w, w.n(1))
					for range 90 {
						w.must(p.ask("get k\r\n", "END\r\n"))
						time.Sleep(time.Second)
					}
					w.heal()
				})
			})
		}
	}
}

func TestSimPeersThatHaveStoppedMakeNoMinority(t *testing.T) {
	withAndWithoutShards(t, shape{level: eventual, controllers: 5, durable: true}, func(t *testing.T, s shape) {
		simulate(t, s, func(w *world) {
			for _, m := range w.machines[2:] {
				w.must(w.stop(m))
			}
			w.restart(w.n(1))
			time.Sleep(30 * time.Second)
			p := w.pipeline(w.n(1))
			defer p.Close()
			w.must(p.ask("readiness\r\n", ""))
			if line, err := p.replies.ReadString('\n'); err != nil || strings.Contains(line, "side=minority") {
				t.Errorf("n1 announces %q, %v", line, err)
			}
		})
	})
}
