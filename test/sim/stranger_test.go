package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
)

// The first controller of a new cluster gets the address of a former member, and waits for its own peer.
func TestSimFormerAddressRecruitsNoStranger(t *testing.T) {
	for title, c := range map[string]struct {
		name            string
		killed, isAlone bool // isAlone: its join names only itself
	}{
		"left":                       {name: "x1"},
		"left, join names no peer":   {name: "x1", isAlone: true},
		"killed, the same name":      {name: "n4", killed: true},
		"killed, the name of a peer": {name: "n1", killed: true},
	} {
		t.Run(title, func(t *testing.T) {
			twoLayouts(t, shape{controllers: 3}, func(w *world) {
				first := w.addMachine()
				w.start(first)
				w.awaitHealthy()
				kept := w.fill(w.n(1), "k", 10, "v")
				if c.killed {
					w.kill(first)
					time.Sleep(6 * time.Second)
				} else {
					w.leave(first)
				}
				second := w.addMachine()
				w.tune = func(cfg *controller.Config) {
					cfg.Expect, cfg.Shards, cfg.Join = 2, 1, []string{first.addr(gossipPort)}
					if !c.isAlone {
						cfg.Join = append(cfg.Join, second.addr(gossipPort))
					}
					if cfg.Name == first.name {
						cfg.Name = c.name
					}
				}
				w.start(first)
				time.Sleep(40 * time.Second)
				w.requireText(first, "/readyz", "1 of 2 controllers")
				w.start(second)
				w.await("all are ready", w.allReady)
				time.Sleep(40 * time.Second)
				if read := having(history.Hit, w.doAll(first, history.Get, kept, "")); len(read) > 0 {
					w.t.Errorf("the new cluster reads %v", read)
				}
				if w.journal.count("joining it again") > 0 {
					w.t.Error("the new cluster has adopted shards")
				}
				for _, m := range w.machines {
					body, err := w.request(m, "/api/health", nil, clientTimeout)
					text := fmt.Sprint(string(body), err)
					lacksMember := c.killed && m != first && m != second
					if strings.Contains(text, "another cluster") || (!lacksMember && !strings.Contains(text, `"ok"`)) {
						w.t.Errorf("%v: %s", m, text)
					}
				}
			})
		})
	}
}

// All controllers name n1 in join, so n1 cannot search for the others.
func TestSimOnlySeedIsFoundAgain(t *testing.T) {
	twoLayouts(t, shape{controllers: 3, tune: func(c *controller.Config) { c.Join = c.Join[:1] }}, func(w *world) {
		kept := w.fill(w.n(2), "k", 10, "v")
		for _, down := range []time.Duration{0, time.Minute} {
			w.crashAndStart(down, w.n(1))
			w.awaitHealthy()
			w.awaitValues(kept, "v")
		}
	})
}

func TestSimOperatorMendsWrongJoin(t *testing.T) {
	twoLayouts(t, shape{controllers: 3}, func(w *world) {
		w.tune = func(c *controller.Config) { c.Shards, c.Join = 1, []string{"127.9.0.99:7946"} }
		invited, sent := w.addMachine(), w.addMachine()
		w.start(invited, sent)
		time.Sleep(time.Second)
		_, err := w.command(w.n(1), "/join", "at", invited.addr(gossipPort))
		w.must(err)
		_, _ = w.command(sent, "/join", "at", w.n(1).addr(gossipPort)) // it reopens its ports when it finds shards
		w.awaitHealthy()
	})
}
