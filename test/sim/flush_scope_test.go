package sim

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/controller/config"
)

func TestSimFlushAllCoversThePrefixesOfItsPort(t *testing.T) {
	scoped := func(c *controller.Config) { c.Listen[0] += "?flush-prefix=a:&flush-prefix=b:" }
	for _, s := range []shape{{controllers: 3, tune: scoped}, {controllers: 4, shards: 4, tune: scoped}} {
		t.Run(fmt.Sprint(s.controllers, " controllers"), func(t *testing.T) {
			everyLevel(t, allLevels, s, func(w *world) {
				flushed := append(w.fill(w.n(1), "a:", 30, "v"), w.fill(w.n(2), "b:", 30, "v")...)
				kept := w.fill(w.n(1), "c:", 30, "v")
				time.Sleep(time.Second)
				w.say(w.n(3), "flush_all\r\n", "OK\r\n")
				w.awaitValues(flushed, "")
				w.must(w.have(kept, "v"))
			})
		})
	}
}

// An exemption is set, lasts through a migration and a restart of all controllers, and is ended.
func TestSimExemptKeyspaceOutlivesFlushAll(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 3, durable: true, keyspaces: "s: shards=1"}, func(w *world) {
		refused := func(err error, why string) {
			if err == nil || !strings.Contains(err.Error(), why) {
				w.t.Fatalf("have %v, want the refusal %q", err, why)
			}
		}
		sessions := w.fill(w.n(1), "s:", 20, "v")
		flush := func(command, left string) {
			cached := w.fill(w.n(1), "page", 20, "v")
			time.Sleep(time.Second)
			w.say(w.n(3), command+"\r\n", "OK\r\n")
			time.Sleep(3 * time.Second)
			w.must(errors.Join(w.have(cached, ""), w.have(sessions, left)))
		}
		w.partition(w.n(3))
		time.Sleep(electionOutage)
		refused(w.setKeyspace(w.n(1), "s:", "flush-all=exempt"), "may still flush")
		w.heal()
		w.awaitHealthy()
		w.must(w.setKeyspace(w.n(1), "s:", "flush-all=exempt"))
		flush("flush_all 2", "v")

		const copyStep = 2
		copied, migrated := w.atStep(config.Migration, copyStep), make(chan error, 1)
		go func() { migrated <- w.setKeyspace(w.n(1), "s:", "shards=2") }()
		w.say(<-copied, "flush_all\r\n", "OK\r\n")
		w.must(<-migrated)

		w.kill(w.machines...)
		w.start(w.machines...)
		w.awaitHealthy()
		flush("flush_all", "v")

		refused(w.changeKeyspace(w.n(1), "action", "remove", "prefix", "s:"), "end that first")
		w.must(w.setKeyspace(w.n(1), "s:", "flush-all="))
		flush("flush_all", "")
	})
}
