package sim

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/replica/policy"
)

// allowRemovals changes the trial of clients of proxies for what these do after a failed write, and requires that they have done it.
func (w *world) allowRemovals(t *history.Trial) {
	const margin = 100 * time.Millisecond // for the round trip that asks for the age of a value
	// At causal and eventual, an old value can be out of reach at the time of its removal.
	if !history.Leaderless(t.Level) {
		w.must(history.NoOldValue(t.History, *t.Final, margin, clientTimeout))
	}
	t.History = t.History.WithRemovals(func(e history.Event) bool {
		return strings.HasPrefix(e.Out.Value, "SERVER_ERROR "+failure.RemovalOwed.Error()) // only a write that was not executed gets that
	})
}

// cutOffProxies cuts the machine of the clients off from all controllers.
func (w *world) cutOffProxies() (mend func()) {
	for _, m := range w.machines {
		w.breakLink(m, &machine{name: "the proxies", ip: clientIP})
	}
	return w.heal
}

// proxyOutages each fail all writes of the proxies, and end.
var proxyOutages = map[string]func(w *world) (mend func()){
	"cut off": (*world).cutOffProxies,
	"all killed": func(w *world) func() {
		w.kill(w.machines...)
		return func() { w.start(w.machines...) }
	},
	"no quorum": func(w *world) func() {
		w.kill(w.n(2), w.n(3))
		return func() { w.start(w.n(2), w.n(3)) }
	},
}

// failAll sends a command for each key, and requires that all fail, unless they have noreply.
func (w *world) failAll(p *pipeline, format string, keys []string) {
	w.t.Helper()
	for _, key := range keys {
		p.SetDeadline(time.Now().Add(patience))
		_, err := fmt.Fprintf(p, format, key)
		w.must(err)
		if strings.Contains(format, "noreply") {
			continue
		}
		line, err := p.replies.ReadString('\n')
		text, failed := strings.CutPrefix(line, "SERVER_ERROR ")
		if !failed || failure.OutcomeOf(text) != failure.Unknown {
			w.t.Fatalf("a write of %s gets %q: %v", key, line, err)
		}
	}
}

func TestSimOutageLeavesNoOldValue(t *testing.T) {
	for layout, s := range map[string]shape{"one shard": {controllers: 3, durable: true}, "shards": {controllers: 3, durable: true, shards: 4, replicas: 2}} {
		for name, outage := range proxyOutages {
			levels, s := allLevels, s
			if name == "no quorum" {
				levels, s.replicas = allLevels[:2], 0
			}
			t.Run(layout+", "+name, func(t *testing.T) {
				everyLevel(t, levels, s, func(w *world) { w.requireNoOldValueAfter(outage) })
			})
		}
	}
}

func (w *world) requireNoOldValueAfter(outage func(w *world) (mend func())) {
	proxy := w.startProxies()[0]
	old, kept := w.fill(w.n(1), "old", 16, "old;"), w.fill(w.n(1), "kept", 4, "old;")
	p := w.pipelineTo(proxy)
	time.Sleep(2 * time.Second)
	mend := outage(w)
	time.Sleep(time.Second)
	w.failAll(p, "delete %s\r\n", old[:4])
	w.failAll(p, "set %s 0 0 2\r\nx;\r\n", old[4:8])
	w.failAll(p, "replace %s 0 0 2\r\nx;\r\n", old[8:12])
	w.failAll(p, "delete %s noreply\r\n", old[12:])
	w.failAll(w.pipelineTo(proxy), "append %s 0 0 0 noreply\r\n\r\n", kept)
	time.Sleep(20 * time.Second)
	mend()
	w.await("the proxy serves all keys", func() error {
		read, err := history.ReadAll(proxy, old)
		for key, out := range read {
			if out.Value == "old;" {
				w.t.Fatalf("the proxy returns the old value of %s", key)
			}
		}
		return err
	})
	w.awaitHealthy()
	time.Sleep(history.ReplicationDelay)
	for _, m := range w.machines {
		for key, out := range w.doAll(m, history.Get, old, "") {
			if out.Status != history.Miss && out.Value != "x;" { // a set of unknown outcome may have been executed
				w.t.Errorf("%v returns %v for %s", m, out, key)
			}
		}
	}
	w.must(w.have(kept, "old;"))
}

// Each delete waits in the socket behind those before it, while another machine writes its key.
func TestSimRemovalSparesNewerValues(t *testing.T) {
	for layout, s := range map[string]shape{"one shard": {controllers: 3}, "shards": {controllers: 4, shards: 4}} {
		t.Run(layout, func(t *testing.T) {
			everyLevel(t, allLevels, s, func(w *world) {
				p := w.pipelineTo(w.startProxies()[0])
				newer, old := w.fill(w.n(1), "newer", 50, "old;"), w.fill(w.n(1), "old", 50, "old;")
				other, err := history.Dial(history.Target{Addr: w.n(2).addr(clientPort), Dialer: w.n(2).process.host}, false, clientTimeout)
				w.must(err)
				defer other.Close()
				time.Sleep(2 * time.Second)
				mend := w.cutOffProxies()
				time.Sleep(time.Second)
				p.SetDeadline(time.Time{})
				for i, key := range newer {
					_, err := io.WriteString(p, "delete "+key+" noreply\r\ndelete "+old[i]+" noreply\r\n")
					w.must(err)
					time.Sleep(5 * time.Millisecond) // the network takes time, too
					if out := other.Do(history.Op{Kind: history.Set, Key: key, Value: "new;"}, 0); out.Status != history.Stored {
						w.t.Fatal(out)
					}
				}
				time.Sleep(10 * time.Second)
				mend()
				w.awaitValues(old, "")
				time.Sleep(5 * time.Second)
				w.must(w.have(newer, "new;"))
			})
		})
	}
}

func TestSimFailedSetLeavesAValueThatCannotBeEvicted(t *testing.T) {
	for name, s := range map[string]shape{
		"keyspace": {controllers: 4, keyspaces: "lock: eviction=none memory=30%"},
		"cluster":  {controllers: 3, tune: func(c *controller.Config) { c.Eviction = policy.None }},
	} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, outerLevels, s, func(w *world) {
				p := w.pipelineTo(w.startProxies()[0])
				locks, others := w.fill(w.n(1), "lock:", 6, "old;"), w.fill(w.n(1), "other", 2, "old;")
				mend := w.cutOffProxies()
				time.Sleep(time.Second)
				w.failAll(p, "set %s 0 0 2\r\nx;\r\n", append(others, locks[:2]...))
				w.failAll(p, "delete %s\r\n", locks[2:4])
				w.failAll(p, "set %s 0 0 2 noreply\r\nx;\r\n", locks[4:])
				time.Sleep(10 * time.Second)
				mend()
				w.awaitValues(locks[2:], "")
				time.Sleep(5 * time.Second)
				w.must(w.have(locks[:2], "old;"))
				w.must(w.have(others, map[string]string{"cluster": "old;"}[name]))
			})
		})
	}
}

func TestSimRemovalHasTheLoginAndNamespaceOfItsClient(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, tune: withShop(t)}, func(w *world) {
		p := w.pipelineTo(w.startProxiesTo(shopPort, client.Access{})[0])
		outside := w.fill(w.n(1), "k", 1, "old;")
		w.must(p.ask("set auth 0 0 11\r\nshop secret\r\nset k0 0 0 1\r\nv\r\n", "STORED\r\nSTORED\r\n"))
		time.Sleep(time.Second)
		mend := w.cutOffProxies()
		time.Sleep(time.Second)
		w.failAll(p, "delete %s\r\n", outside)
		mend()
		time.Sleep(10 * time.Second)
		p.SetDeadline(time.Now().Add(patience))
		w.must(p.ask("get k0\r\n", "END\r\n"))
		w.must(w.have(outside, "old;"))
	})
}
