package sim

import (
	"fmt"
	"testing"
	"time"
)

func TestSimRecallPrecedesTheBootstrap(t *testing.T) {
	for signal, end := range map[string]func(*world, ...*machine){
		"SIGKILL": (*world).kill,
		"SIGTERM": func(w *world, three ...*machine) { w.must(w.stop(three...)) },
	} {
		for _, down := range []time.Duration{0, time.Second, 4 * time.Second, 5 * time.Minute} {
			fromTheStart(t, fmt.Sprint(signal, ", after ", down), func(w *world) {
				w.start(w.machines...)
				three, kept := w.addFourth()
				end(w, three...)
				time.Sleep(down)
				for _, m := range []*machine{w.n(3), w.n(2)} { // in this order, each finds the others at its first attempt
					w.start(m)
					time.Sleep(10 * time.Millisecond)
				}
				w.returnToFourth([]*machine{w.n(1)}, kept)
			})
		}
	}
}

func TestSimLeaversFoundTheirOwnCluster(t *testing.T) {
	twoLayouts(t, shape{controllers: 3}, func(w *world) {
		leavers := []*machine{w.addMachine(), w.addMachine(), w.addMachine()}
		w.start(leavers...)
		w.awaitHealthy()
		for _, m := range leavers {
			w.leave(m)
		}
		w.setJoin("127.9.0.4 127.9.0.5 127.9.0.6")
		w.start(leavers...)
		time.Sleep(time.Minute)
		for _, m := range w.running() {
			w.requireText(m, "/api/health", `"ok"`)
		}
	})
}
