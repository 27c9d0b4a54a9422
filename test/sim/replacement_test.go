package sim

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/report/health"
	"github.com/attunekv/attune/internal/report/status"
)

// nextMayStop is attune ready --filled, with its look at members and shards.
func (w *world) nextMayStop(m *machine) error {
	var own status.Summary
	if err := cmp.Or(w.filled(m), w.get(m, "/api/node?check=1", &own)); err != nil {
		return err
	}
	if err := health.Unreplaced(&own); err != nil || !own.Sharded {
		return err
	}
	p, err := w.placement(m)
	return cmp.Or(err, health.Receives(&p, m.name))
}

// passesAtOnce requires that attune ready --filled succeeds long before a new controller would get its share.
func (w *world) passesAtOnce(m *machine) {
	w.t.Helper()
	for end := time.Now().Add(20 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		err := w.nextMayStop(m)
		if err == nil {
			return
		}
		if time.Now().After(end) {
			w.t.Fatalf("%v is not filled: %v", m, err)
		}
	}
}

// startNew starts a controller under a new name, with the running ones in its join.
func (w *world) startNew() *machine {
	var join []string
	for _, peer := range w.running() {
		join = append(join, peer.addr(gossipPort))
	}
	tune, m := w.tune, w.addMachine()
	w.tune = func(c *controller.Config) { c.Join = join }
	w.start(m)
	w.tune = tune
	return m
}

// requireCopies requires that each shard has so many copies that serve.
func (w *world) requireCopies(at *machine, want int) {
	w.t.Helper()
	if !w.sharded() {
		return
	}
	p, err := w.placement(at)
	w.must(err)
	if i := slices.IndexFunc(p.Shards, func(sh status.ShardPlacement) bool { return sh.Copies < want }); i >= 0 {
		w.t.Fatalf("a shard has fewer than %d copies: %+v", want, p.Shards[i])
	}
}

// The operator replaces all machines by machines of other names, and waits for nothing but attune ready --filled.
func TestSimMachinesAreReplacedInTurn(t *testing.T) {
	layouts := map[string]shape{
		"one shard": {controllers: 3, durable: true},
		"keyspace":  {controllers: 3, durable: true, keyspaces: "lock: shards=5"},
	}
	for name, replace := range map[string]func(w *world, old *machine) *machine{
		"leave first": func(w *world, old *machine) *machine {
			w.leave(old)
			return w.startNew()
		},
		"add first": func(w *world, old *machine) *machine {
			m := w.startNew()
			w.passesAtOnce(m)
			w.leave(old)
			return m
		},
		"crash just before": func(w *world, old *machine) *machine {
			w.kill(old)
			m := w.startNew()
			for end := time.Now().Add(noticed); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
				if (w.sharded() || !w.gossips()) && w.nextMayStop(m) == nil {
					w.t.Fatalf("%v is filled, although the cluster still counts on %v", m, old)
				}
			}
			w.must(w.remove(w.running()[0], old, "yes"))
			return m
		},
		"switch off": func(w *world, old *machine) *machine {
			w.kill(old)
			time.Sleep(noticed)
			m := w.startNew()
			time.Sleep(noticed)
			if w.sharded() || !w.gossips() {
				w.refuses(w.nextMayStop(m), "run attune leave "+old.name)
			}
			w.must(w.remove(w.running()[0], old, "yes"))
			return m
		},
	} {
		t.Run(name, func(t *testing.T) {
			inLayouts(t, layouts, func(w *world) {
				kept := append(w.fill(w.n(1), "kept", 10, "v"), w.fill(w.n(1), "lock:", 30, "v")...)
				time.Sleep(time.Second)
				for _, old := range slices.Clone(w.machines) {
					m := replace(w, old)
					w.passesAtOnce(m)
					w.requireCopies(m, 3)
				}
				w.awaitValues(kept, "v")
			})
		})
	}
}

// attune ready --filled is the startup probe of pods, so it must not wait for what a start cannot bring about.
func TestSimFilledDoesNotStallAStart(t *testing.T) {
	inLayouts(t, map[string]shape{
		"one shard":      {controllers: 3, durable: true},
		"fewer replicas": {controllers: 5, durable: true, shards: 2, replicas: 3},
		"more replicas":  {controllers: 3, shards: 2, replicas: 5},
	}, func(w *world) {
		for _, m := range w.machines { // the first start of the cluster
			w.must(w.nextMayStop(m))
		}
		spare := w.startNew()
		w.passesAtOnce(spare)
		w.leave(spare)
		if !w.durable { // a restart beside a dead peer would cost the quorum
			return
		}
		w.kill(w.n(1))
		time.Sleep(noticed)
		for _, m := range w.running() {
			w.restart(m)
			w.passesAtOnce(m)
		}
	})
}

// expect is no limit, so a cluster may have more controllers than it says.
func TestSimRestartBesideADeadPeerIsNoReplacement(t *testing.T) {
	inLayouts(t, map[string]shape{
		"one shard": {controllers: 3, durable: true},
		"shards":    {controllers: 3, durable: true, shards: 2},
	}, func(w *world) {
		fourth := w.startNew()
		w.passesAtOnce(fourth)
		w.kill(fourth)
		time.Sleep(noticed)
		w.restart(w.n(2))
		w.passesAtOnce(w.n(2))
	})
}
