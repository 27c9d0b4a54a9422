package sim

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/simcache"
)

func smallWithoutHotCache(c *controller.Config) { c.MemoryLimit, c.HotCache = 8<<20, 0 }

func TestSimServerBehindAProxyHarmsOnlyItsKeys(t *testing.T) {
	s := shape{controllers: 2, serversEach: 1, sharers: 2, server: simcache.Options{Proxy: true}, tune: smallWithoutHotCache}
	everyLevel(t, outerLevels, s, func(w *world) {
		live, dead := w.fill(w.n(1), "live", 30, "v"), w.fill(w.n(1), "dead", 10, "v")
		time.Sleep(time.Second)
		proxy := w.n(1).servers[0]
		proxy.FailKeys("dead")
		for range 3 {
			if hits := having(history.Hit, w.doAll(w.n(1), history.Get, slices.Concat(dead, live), "")); len(hits) != len(live) {
				w.t.Fatalf("%d of %d live keys were read", len(hits), len(live))
			}
		}
		w.pour(w.n(1), slices.Concat(dead, live), "new", 40, 0)
		time.Sleep(time.Second)
		w.awaitValues(live, "new")
		proxy.FailKeys("")
		time.Sleep(5 * time.Second)
		w.awaitValues(dead, "new")
	})
}

func sharedProxyTrio() shape {
	return shape{controllers: 3, serversEach: 1, sharers: 3, server: simcache.Options{Proxy: true}, tune: smallWithoutHotCache}
}

// overfillBuffer writes several times the write-behind buffer to keys that fail, and returns those that are acknowledged.
func (w *world) overfillBuffer(prefix string, at ...*machine) (acknowledged []string) {
	w.t.Helper()
	all := keys(prefix, 2400)
	for i, key := range all {
		if w.pour(at[i%len(at)], []string{key}, largeFiller, 1, 5*time.Millisecond) == 1 {
			acknowledged = append(acknowledged, key)
		}
	}
	if n := len(acknowledged); n == 0 || n > len(all)/2 {
		w.t.Fatalf("%d of %d writes for the failed server were acknowledged", n, len(all))
	}
	return acknowledged
}

// requireLiveWrites fails unless each controller executes the writes for live servers, also in a pipeline with others.
func (w *world) requireLiveWrites() {
	w.t.Helper()
	live := keys("live", 30)
	for _, m := range w.machines {
		w.say(m, "set n 0 0 1\r\n1\r\nappend n 0 0 1\r\n0\r\ndelete dead\r\nincr n 5\r\n", "STORED\r\nSTORED\r\nNOT_FOUND\r\n15\r\n")
		if stored := w.pour(m, slices.Concat(keys("dead-too", 5), live), m.String(), 35, time.Second); stored != len(live) {
			w.t.Errorf("%v has stored %d values, want the %d for live servers", m, stored, len(live))
		}
		w.awaitValues(live, m.String())
	}
}

func TestSimFullBufferBehindAProxyRejectsOnlyTheFailedKeys(t *testing.T) {
	everyLevel(t, allLevels, sharedProxyTrio(), func(w *world) {
		proxy := w.n(1).servers[0]
		proxy.FailKeys("dead")
		acknowledged := w.overfillBuffer("dead", w.machines...)
		w.requireLiveWrites()

		w.restart(w.n(3)) // its buffer is empty now, unlike those of its peers
		w.await("n3 takes writes", func() error { return w.have(keys("live", 30), w.n(3).String()) })
		acknowledged = append(acknowledged, w.overfillBuffer("dead-later", w.n(3))...)
		w.requireLiveWrites()

		proxy.FailKeys("")
		time.Sleep(5 * time.Second)
		w.awaitValues(acknowledged, largeFiller)
		w.awaitValues(keys("dead-too", 5), "")
	})
}

func TestSimFullBuffersOfShardsBehindAProxy(t *testing.T) {
	s := sharedProxyTrio()
	s.shards, s.replicas = 4, 2
	everyLevel(t, outerLevels, s, func(w *world) {
		proxy := w.n(1).servers[0]
		proxy.FailKeys("dead")
		acknowledged := w.overfillBuffer("dead", w.machines...)
		w.requireLiveWrites()
		proxy.FailKeys("")
		time.Sleep(5 * time.Second)
		w.awaitValues(acknowledged, largeFiller)
	})
}

func TestSimServerIsBackfilledBesideADeadOne(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 2, serversEach: 2, tune: smallWithoutHotCache}, func(w *world) {
		w.pour(w.n(1), keys("k", 10_000), "v", 500, 20*time.Millisecond)
		time.Sleep(2 * time.Second)
		healthy := w.n(1).servers[0]
		before := healthy.Stats().Items
		w.n(1).servers[1].Kill()
		w.pour(w.n(1), keys("k", 5000), "new", 500, 20*time.Millisecond)
		time.Sleep(5 * time.Second)
		healthy.Restart()
		time.Sleep(30 * time.Second)
		if now := healthy.Stats().Items; now != before {
			w.t.Errorf("the server has %d of its %d records again", now, before)
		}
	})
}

func TestSimStalledServerIsFilledWithoutAnAudit(t *testing.T) {
	everyLevel(t, outerLevels, coldTrio, func(w *world) {
		const old, added = 20_000, 10
		w.pour(w.n(1), keys("k", old), "v", 500, 20*time.Millisecond)
		time.Sleep(2 * time.Second)
		w.awaitFilled()
		server := w.n(3).servers[0]
		before := server.Stats()
		server.SetLag(time.Hour)
		w.pour(w.n(1), keys("new", added), "v", added, 3*time.Second)
		server.SetLag(0)
		w.awaitFilled()
		after := server.Stats()
		if stored, probes := after.Items-before.Items, after.Probes-before.Probes; stored != added || probes > old/10 {
			w.t.Errorf("the server has got %d of %d records, after %d probes", stored, added, probes)
		}
	})
}

// stallRepeatedly makes the first servers of some machines stall for 1.5 s in every 5 s, until done is true.
func (w *world) stallRepeatedly(machines []*machine, done func() bool) {
	for stalls := 0; !done(); stalls++ {
		if stalls == 20 {
			w.t.Fatal("there is no end")
		}
		time.Sleep(3500 * time.Millisecond)
		for _, m := range machines {
			m.servers[0].SetLag(time.Minute)
		}
		time.Sleep(1500 * time.Millisecond)
		for _, m := range machines {
			m.servers[0].Resume()
		}
	}
}

// A backfill that began anew after each stall would never end in a large cache.
func TestSimBackfillOutlastsStalls(t *testing.T) {
	const items = 20_000
	s := shape{level: eventual, controllers: 3, serversEach: 1, tune: func(c *controller.Config) { c.HotCache, c.RepairRate = 0, 256<<10 }}
	for name, c := range map[string]struct {
		lost       int
		atReceiver bool
		isNew      bool
	}{
		"a stream, and its receiver stalls": {lost: items, atReceiver: true},
		"a stream, and its senders stall":   {lost: items},
		"a stream to a new member":          {lost: items, atReceiver: true, isNew: true},
		"by key, and its receiver stalls":   {lost: items * 2 / 5, atReceiver: true},
		"by key, and its senders stall":     {lost: items * 2 / 5},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, s, func(w *world) {
				w.pour(w.n(1), keys("k", items), strings.Repeat("v", 400), 500, 20*time.Millisecond)
				time.Sleep(2 * time.Second)
				w.awaitFilled()
				server, stalling := w.n(3).servers[0], w.except(w.n(3))
				if c.atReceiver {
					stalling = []*machine{w.n(3)}
				}
				all := server.Keys()
				server.Lose(all[:c.lost]...)
				if c.isNew {
					w.kill(w.n(3))
					server.Restart()
					w.start(w.n(3))
				}
				w.await("the backfill has begun", func() error {
					if server.Stats().Items == len(all)-c.lost {
						return errors.New("no value is back")
					}
					return nil
				})
				w.stallRepeatedly(stalling, func() bool { return server.Stats().Items == len(all) })
				w.awaitFilled()
				if n := w.journal.count("values could not be fetched"); n > 0 {
					w.t.Errorf("the backfill has failed %d times", n)
				}
			})
		})
	}
}

func TestSimSlowServerDelaysOnlyItsOwnRenewals(t *testing.T) {
	simulate(t, shape{level: eventual, controllers: 1, serversEach: 2, tune: smallWithoutHotCache}, func(w *world) {
		c := w.pipeline(w.n(1))
		defer c.Close()
		each := func(keys []string, command, reply string) {
			for chunk := range slices.Chunk(keys, 500) {
				var commands strings.Builder
				for _, key := range chunk {
					commands.WriteString(strings.Replace(command, "KEY", key, 1))
				}
				w.must(c.ask(commands.String(), strings.Repeat(reply, len(chunk))))
			}
		}
		many, sessions := keys("k", 30_000), keys("session", 40)
		each(many, "set KEY 0 600 1\r\nv\r\n", "STORED\r\n")
		each(sessions, "set KEY 0 2 1\r\nv\r\n", "STORED\r\n")
		onSlow := w.n(1).servers[0].Keys()
		sessions = slices.DeleteFunc(sessions, func(key string) bool { return slices.Contains(onSlow, key) })
		w.n(1).servers[0].SetLag(150 * time.Millisecond)
		each(many, "touch KEY 3600\r\n", "TOUCHED\r\n")
		time.Sleep(100 * time.Millisecond)
		each(sessions, "touch KEY 3600\r\n", "TOUCHED\r\n")
		time.Sleep(20 * time.Second)
		w.must(w.have(sessions, "v"))
	})
}
