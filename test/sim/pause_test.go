package sim

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	_ "unsafe" // for go:linkname

	"github.com/attunekv/attune/lab/history"
)

// enterGroup puts the calling goroutine into a group, with all goroutines and timers that it starts. Like pauseGroup, it
// is nil unless the runtime is that of the command overlay.
//
//go:linkname enterGroup runtime.replayEnter
var enterGroup func(group uint8)

// pauseGroup stops or resumes the goroutines of a group.
//
//go:linkname pauseGroup runtime.replayPause
var pauseGroup func(group uint8, paused bool)

// group is that of the goroutines of the machine's controller.
func (m *machine) group() uint8 { return m.ip.As4()[3] }

// freeze is SIGSTOP. On the standard runtime it stops only the traffic of the controller, and not its timers.
func (w *world) freeze(m *machine) {
	synctest.Wait() // or a goroutine might stop with a mutex that the judge needs
	w.journal.note("freeze %v", m)
	m.setFrozen(true)
}

func (m *machine) setFrozen(frozen bool) {
	m.process.host.Freeze(frozen)
	if pauseGroup != nil {
		pauseGroup(m.group(), frozen)
	}
}

const (
	// giveUpAfter is the timeout of clients that fail over.
	giveUpAfter = time.Second
	// lateAfter is the time after which a write must not take effect: twice op-timeout, as in a migration, and a
	// pause that is too short to be noticed.
	lateAfter = 3200 * time.Millisecond
)

// failovers are clients that give a write up, close their connection, and overwrite the key at another controller. They
// then leave that key alone, so that it shows at the end whether the first write has undone the second.
type failovers struct {
	w        *world
	recorder history.Recorder
	cancel   context.CancelFunc
	working  sync.WaitGroup
}

// startFailovers gives each controller such a client.
func (w *world) startFailovers() *failovers {
	ctx, cancel := context.WithCancel(w.t.Context())
	f := &failovers{w: w, recorder: history.Recorder{Timeout: giveUpAfter}, cancel: cancel}
	f.recorder.Begin()
	for _, m := range w.machines {
		others := w.targets(w.except(m))
		f.working.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				key := fmt.Sprintf("k:failover-%v-%d", m, i)
				if f.writeUntilFailure(ctx, w.target(m), key) {
					f.working.Go(func() { f.overwrite(others, key) })
				}
				time.Sleep(giveUpAfter)
			}
		})
	}
	w.tasks.Go(f.working.Wait)
	return f
}

// writeUntilFailure writes a key over one connection, and reports whether the last write has failed.
func (f *failovers) writeUntilFailure(ctx context.Context, at history.Target, key string) bool {
	c, err := history.Dial(at, false, giveUpAfter)
	if err != nil {
		return false
	}
	defer c.Close()
	for i := 0; ctx.Err() == nil; i++ {
		e := history.Event{Node: at.Name, Op: history.Op{Kind: history.Set, Key: key, Value: fmt.Sprintf("old%d;", i)}, Call: f.recorder.Now()}
		e.Out = c.Do(e.Op, 0)
		if e.Out.Status == history.Unknown {
			e.Return = history.Forever
			f.recorder.Add(e)
			return true
		}
		e.Return = f.recorder.Now()
		f.recorder.Add(e)
		time.Sleep(giveUpAfter / 2)
	}
	return false
}

func (f *failovers) overwrite(others []history.Target, key string) {
	time.Sleep(lateAfter)
	for _, at := range others {
		if f.recorder.Do(at, history.Op{Kind: history.Set, Key: key, Value: "new-" + at.Name + ";"}).Status == history.Stored {
			return
		}
	}
}

// finish ends the clients of a healthy cluster, and returns an error if a write has taken effect too late.
func (f *failovers) finish() error {
	f.cancel()
	f.working.Wait()
	for _, e := range failures(f.recorder.History()) {
		f.recorder.Do(f.w.target(f.w.named(e.Node)), history.Op{Kind: history.Get, Key: e.Op.Key})
	}
	if pauseGroup == nil {
		return nil // a controller whose timers go on cannot notice its pause
	}
	if err := history.Deadlines(f.recorder.History(), lateAfter, nil); err != nil {
		return fmt.Errorf("clients that fail over (their clock began at %s): %w", f.w.journal.stamp(f.recorder.Time(0)), err)
	}
	return nil
}

func TestSimResumedControllerUndoesNoWrite(t *testing.T) {
	if pauseGroup == nil {
		t.Skip("timers stop only on the runtime of make scenarios")
	}
	pause := func(w *world, begin func(*machine)) error {
		clients := w.startFailovers()
		time.Sleep(time.Second)
		begin(w.n(3))
		time.Sleep(12 * time.Second)
		w.heal()
		w.awaitHealthy()
		return clients.finish()
	}
	everyLayout(t, shape{controllers: 3}, func(w *world) { w.must(pause(w, w.freeze)) })
	t.Run("the checker objects", func(t *testing.T) {
		simulate(t, shape{controllers: 3, level: eventual}, func(w *world) {
			unnoticed := func(m *machine) { m.process.host.Freeze(true) }
			if err := pause(w, unnoticed); !strings.Contains(fmt.Sprint(err), "over a later acknowledged write") {
				w.t.Errorf("writes have waited in the network, and the result is %v", err)
			}
		})
	})
}
