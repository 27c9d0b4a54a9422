package sim

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller"
)

// steadyLoad overwrites the keys of one group after another, at about 5 MB a second.
type steadyLoad struct {
	steps   atomic.Int64 // how many groups it has written
	stopped atomic.Bool
	ended   chan struct{}
}

const steadyGroups = 50

func steadyKeys(step int64) []string { return keys(fmt.Sprint("steady", step%steadyGroups, "-"), 40) }
func steadyValue(step int64) string  { return fmt.Sprint(step, strings.Repeat("v", 4000)) }

// startSteadyLoad writes at some machines in turns.
func (w *world) startSteadyLoad(at []*machine) *steadyLoad {
	l := &steadyLoad{ended: make(chan struct{})}
	w.tasks.Go(func() {
		defer close(l.ended)
		for step := int64(0); !l.stopped.Load(); step = l.steps.Add(1) {
			w.pour(at[int(step)%len(at)], steadyKeys(step), steadyValue(step), 40, 25*time.Millisecond)
		}
	})
	return l
}

func (l *steadyLoad) stop() {
	l.stopped.Store(true)
	<-l.ended
}

// slowTransfers makes a transfer to m outlast the account log under a steadyLoad, which m can still follow.
func (w *world) slowTransfers(m *machine) {
	if !w.gossips() {
		w.journal.delayAt("fetching a snapshot", 4*time.Second)
		return
	}
	w.net.SetDistance(func(from, _ netip.Addr) time.Duration {
		if from == m.ip {
			return 400 * time.Millisecond
		}
		return 0
	})
}

// follows returns an error unless m is ready, and lacks at most the writes of a moment.
func (w *world) follows(m, peer *machine) error {
	if err := w.ready(m); err != nil {
		return err
	}
	lacks := w.metric(m, "attune_gossip_lag{", "here")
	if !w.gossips() {
		lacks = w.stat(peer, "applied_index") - w.stat(m, "applied_index")
	}
	if lacks > 100 {
		return fmt.Errorf("%v lacks %d changes or log entries", m, lacks)
	}
	return nil
}

func (w *world) nonLeader() *machine {
	if w.stats(w.n(3))["role"] == "leader" {
		return w.n(2)
	}
	return w.n(3)
}

func (w *world) catchUpUnderLoad(fault string) {
	late := w.nonLeader()
	others := w.except(late)
	load := w.startSteadyLoad(others)
	defer load.stop()
	switch fault {
	case "pause":
		w.freeze(late)
	case "cut":
		w.partition(late)
	case "restart":
		w.kill(late)
	}
	time.Sleep(4 * time.Second) // until the queues of the connections are full
	missed := keys("missed", 1000)
	w.pour(others[0], missed, steadyValue(0), 100, 0)
	time.Sleep(3 * time.Second)
	transfers := func() int { return w.journal.count("reconciled with a peer") + w.journal.count("fetching a snapshot") }
	before := transfers()
	w.slowTransfers(late)
	w.heal()
	if late.process == nil {
		w.start(late)
	}
	w.await("the member has caught up", func() error {
		switch made := transfers() - before; {
		case made == 0:
			return errors.New("no transfer has ended")
		case made > 1:
			w.t.Fatal("one transfer was not enough")
		}
		return w.follows(late, others[0])
	})
	w.net.SetDistance(nil)
	load.stop()
	if w.gossips() { // it must get the values without being asked for them
		time.Sleep(20 * time.Second)
		w.kill(others...)
	}
	w.awaitValues(missed[:50], steadyValue(0))
	for step := load.steps.Load() - steadyGroups; step < load.steps.Load(); step++ {
		w.awaitValues(steadyKeys(step)[:1], steadyValue(step))
	}
}

func TestSimMemberCatchesUpUnderLoad(t *testing.T) {
	inParallel(t)
	for _, c := range []struct {
		fault string
		shape
	}{{"pause", shape{}}, {"cut", shape{serversEach: 1}}, {"restart", shape{durable: true}}} {
		c.controllers, c.tune = 3, func(c *controller.Config) { c.MemoryLimit = 16 << 20 }
		t.Run(c.fault, func(t *testing.T) {
			everyLevel(t, []consistency.Level{sequential, causal, eventual}, c.shape, func(w *world) { w.catchUpUnderLoad(c.fault) })
		})
	}
}

// The link to one member carries less than the load.
func TestSimShowNamesAMemberThatIsFarBehind(t *testing.T) {
	everyLevel(t, []consistency.Level{sequential, causal}, shape{controllers: 3}, func(w *world) {
		late := w.nonLeader()
		w.net.SetDistance(func(_, to netip.Addr) time.Duration {
			if to == late.ip {
				return 300 * time.Millisecond
			}
			return 0
		})
		load := w.startSteadyLoad(w.except(late)[:1])
		defer load.stop()
		w.awaitProblems(late.name + " is far behind")
		w.must(w.allReady())
		w.net.SetDistance(nil)
		w.awaitProblems("")
	})
}
