package sim

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
)

const (
	otherCluster = "to another cluster"
	searchesHere = "searches for a member with this name and address"
)

// fromTheStart runs a test on three machines on which nothing runs yet, with one shard and with several. A fourth
// controller gets a copy of each shard.
func fromTheStart(t *testing.T, title string, test func(w *world)) {
	for layout, s := range map[string]shape{"one shard": {}, "shards": {shards: 2, replicas: 4}} {
		s.level, s.controllers, s.seed = eventual, 3, setting(t, "ATTUNE_SIM_FIRST", 0)
		t.Run(title+"/"+layout, func(t *testing.T) { simulateStart(t, s, test) })
	}
}

// setJoin sets the hosts in the join of all controllers that start from now on.
func (w *world) setJoin(hosts string) {
	w.tune = func(c *controller.Config) {
		c.Join = nil
		for host := range strings.FieldsSeq(hosts) {
			c.Join = append(c.Join, fmt.Sprint(host, ":", gossipPort))
		}
	}
}

// resolveOnly lets the names of some machines resolve to their present addresses.
func (w *world) resolveOnly(machines ...*machine) {
	hosts := map[string][]netip.Addr{}
	for _, m := range machines {
		hosts[m.name] = []netip.Addr{m.ip}
	}
	w.net.SetNames(func(_ netip.Addr, name string) []netip.Addr { return hosts[name] })
}

// addFourth adds a controller that no join names to three running ones, and stores some keys.
func (w *world) addFourth() (three []*machine, kept []string) {
	w.awaitHealthy()
	fourth := w.addMachine()
	w.start(fourth)
	w.awaitHealthy()
	kept = w.fill(fourth, "k", 10, "v")
	time.Sleep(5 * time.Second)
	return w.except(fourth), kept
}

// returnToFourth starts controllers at once, and requires that they are one cluster with n4. They get the keys from n4, unless
// their restarts have cost a quorum.
func (w *world) returnToFourth(returning []*machine, kept []string) {
	w.start(returning...)
	w.awaitHealthy()
	w.awaitValues(w.fill(w.n(1), "later", 1, "v"), "v")
	if w.gossips() {
		w.awaitValues(kept, "v")
	} else {
		w.awaitValues(kept, "")
	}
}

func TestSimThreeReturnToAFourth(t *testing.T) {
	for _, down := range []time.Duration{0, 40 * time.Second} {
		t.Run(fmt.Sprint("addresses, after ", down), func(t *testing.T) {
			twoLayouts(t, shape{controllers: 3, replicas: 4}, func(w *world) {
				three, kept := w.addFourth()
				w.kill(three...)
				time.Sleep(down)
				w.returnToFourth(three, kept)
			})
		})
	}
	for title, swapped := range map[string]bool{"host names": false, "swapped addresses": true} {
		fromTheStart(t, title, func(w *world) {
			w.resolveOnly(w.machines...)
			w.setJoin("n1 n2 n3")
			w.start(w.machines...)
			three, kept := w.addFourth()
			w.kill(three...)
			w.resolveOnly()
			time.Sleep(40 * time.Second)
			if swapped {
				w.n(1).ip, w.n(2).ip, w.n(3).ip = w.n(2).ip, w.n(3).ip, w.n(1).ip
			}
			w.resolveOnly(three...)
			w.returnToFourth(three, kept)
		})
	}
}

func TestSimMemberReturnsWithoutItsSeed(t *testing.T) {
	for title, seed := range map[string]string{"down": "127.9.0.1", "unresolvable": "n1"} {
		fromTheStart(t, title, func(w *world) {
			w.addMachine() // with five, the metadata group keeps its quorum
			w.addMachine()
			w.resolveOnly(w.n(1))
			w.setJoin(seed)
			w.start(w.machines...)
			w.awaitHealthy()
			kept := w.fill(w.n(3), "k", 10, "v")
			time.Sleep(5 * time.Second)
			w.kill(w.n(1))
			w.resolveOnly()
			for _, down := range []time.Duration{0, time.Minute} {
				w.crashAndStart(down, w.n(2))
				w.await("all are ready", w.allReady)
				w.awaitValues(kept, "v")
			}
		})
	}
}

// With shards, the controller reopens its ports with the address that the operator gave as a further seed.
func TestSimInvitedMemberIsFoundAgain(t *testing.T) {
	twoLayouts(t, shape{controllers: 3}, func(w *world) {
		w.tune = func(c *controller.Config) { c.Shards, c.Join = 1, []string{"127.9.0.99:7946"} }
		invited := w.addMachine()
		w.start(invited)
		time.Sleep(time.Second)
		_, err := w.command(w.n(1), "/join", "at", invited.addr(gossipPort))
		w.must(err)
		w.awaitHealthy()
		w.crashAndStart(10*time.Second, invited)
		w.awaitHealthy()
	})
}

// requireSplit requires that all controllers keep reporting another cluster, and that some of them are ready.
func (w *world) requireSplit(ready ...*machine) {
	for range 2 {
		time.Sleep(time.Minute)
		for _, m := range w.running() {
			w.requireText(m, "/api/health", otherCluster)
		}
		for _, m := range ready {
			w.must(w.ready(m))
		}
	}
}

func TestSimBothSidesReportASplit(t *testing.T) {
	fromTheStart(t, "founded before the knock", func(w *world) {
		w.start(w.machines...)
		three, _ := w.addFourth()
		w.partition(three...)
		w.kill(three...)
		w.start(three...)
		time.Sleep(10 * time.Second)
		w.heal()
		w.requireSplit(three...)
	})
	for _, down := range []time.Duration{0, 40 * time.Second} {
		fromTheStart(t, fmt.Sprint("join edited, after ", down), func(w *world) {
			w.start(w.machines...)
			three, kept := w.addFourth()
			w.kill(three...)
			time.Sleep(down)
			w.setJoin("127.9.0.1 127.9.0.2")
			w.start(three...)
			w.requireSplit(three...)

			w.kill(three...)
			w.start(w.n(1))
			time.Sleep(20 * time.Second)
			w.requireText(w.n(1), "/readyz", searchesHere)
			w.kill(w.n(1))
			w.setJoin("127.9.0.4")
			w.returnToFourth(three, kept)
			w.awaitProblems("")
		})
	}
}

// A pod of another namespace gets the name and the address of n3.
func TestSimNamespacesStayApart(t *testing.T) {
	for title, c := range map[string]struct {
		join, otherJoin string
		listed          int // how many pods the service of the first namespace lists
		otherPods       int
	}{
		"the same join":          {"peers", "peers", 3, 2},
		"the same join, one pod": {"peers", "peers", 3, 1},
		"DNS lists only one pod": {"peers.a.svc", "peers.b.svc", 1, 2},
	} {
		fromTheStart(t, title, func(w *world) {
			reused, second, moved := w.n(3), w.addMachine(), w.addMachine()
			own := []netip.Addr{w.n(1).ip, w.n(2).ip, reused.ip}[:c.listed]
			w.net.SetNames(func(netip.Addr, string) []netip.Addr { return own })
			w.setJoin(c.join)
			w.start(w.n(1), w.n(2), reused)
			w.awaitHealthy()
			kept := w.fill(w.n(1), "k", 10, "v")
			w.kill(reused)
			w.net.SetNames(func(asker netip.Addr, _ string) []netip.Addr {
				if asker == reused.ip || asker == second.ip {
					return []netip.Addr{reused.ip, second.ip}[:c.otherPods]
				}
				return own[:min(c.listed, 2)]
			})
			time.Sleep(10 * time.Second)
			w.tune = func(cfg *controller.Config) {
				cfg.Expect, cfg.Shards, cfg.Join = c.otherPods, 1, []string{c.otherJoin + ":7946"}
			}
			for _, m := range []*machine{reused, second}[:c.otherPods] {
				w.start(m)
				time.Sleep(20 * time.Second)
			}
			w.must(w.allReady())
			if w.journal.count(searchesHere) == 0 {
				w.t.Error("no knock has reached the stranger")
			}
			if read := having(history.Hit, w.doAll(reused, history.Get, kept, "")); len(read) > 0 {
				w.t.Errorf("the other namespace reads %v", read)
			}
			if c.otherPods > 1 { // a single pod is most of its cluster, and is reported until n3 returns
				w.requireText(reused, "/api/health", `"ok"`)
			}

			moved.name = reused.name
			w.setJoin(c.join)
			w.start(moved)
			time.Sleep(time.Minute)
			for _, m := range w.running() {
				w.requireText(m, "/api/health", `"ok"`)
			}
		})
	}
}
