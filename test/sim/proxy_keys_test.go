package sim

import (
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/replica/policy"
)

// followKeys opens a stream of announcements at each controller, as a proxy does. The function that it returns requires that all
// streams soon say want about the keys.
func (w *world) followKeys() (require func(want protocol.Keys)) {
	var streams []*pipeline
	for _, m := range w.machines {
		p := w.pipelineTo(w.target(m))
		_, err := io.WriteString(p, protocol.ReadinessCommand)
		w.must(err)
		streams = append(streams, p)
	}
	return func(want protocol.Keys) {
		w.t.Helper()
		w.awaitHealthy()
		time.Sleep(time.Second)
		for i, p := range streams {
			a, err := p.nextAnnouncement()
			if err != nil || !a.Ready || a.Keys != want {
				w.t.Fatalf("%v announces %+v, want the keys %q: %v", w.machines[i], a, want, err)
			}
		}
	}
}

// nextAnnouncement skips the announcements that have already arrived.
func (p *pipeline) nextAnnouncement() (protocol.Announcement, error) {
	for began := time.Now(); ; {
		p.SetDeadline(time.Now().Add(patience))
		line, err := p.replies.ReadBytes('\n')
		a, valid := protocol.ParseAnnouncement(line)
		if !valid {
			return a, fmt.Errorf("got %q: %v", line, err)
		}
		if time.Since(began) > protocol.AnnounceEvery {
			return a, nil
		}
	}
}

// usualKeys returns what the keys have in common if no keyspace has an option.
func (w *world) usualKeys() protocol.Keys {
	if w.level == eventual {
		return protocol.EventualKeys
	}
	return protocol.EvictableKeys
}

func TestSimAnnouncedKeysFollowTheKeyspaces(t *testing.T) {
	everyLevel(t, allLevels, shape{controllers: 3, shards: 2}, func(w *world) {
		require := w.followKeys()
		require(w.usualKeys())
		w.must(w.setKeyspace(w.n(1), "lock:", "eviction=none", "memory=30%"))
		require(protocol.AnyKeys)
		w.must(w.changeKeyspace(w.n(1), "action", "remove", "prefix", "lock:"))
		require(w.usualKeys())
		w.must(w.setKeyspace(w.n(1), "other:", "level=eventual", "memory=30%"))
		require(w.usualKeys())
		w.must(w.setKeyspace(w.n(1), "other:", "level=causal"))
		require(protocol.EvictableKeys)
		w.must(w.setKeyspace(w.n(1), "other:", "eviction=none"))
		require(protocol.AnyKeys)
	})
}

func TestSimAnnouncedKeysFollowTheSettings(t *testing.T) {
	lasting := func(c *controller.Config) { c.Eviction = policy.None }
	for name, s := range map[string]shape{"usual": {}, "lasting": {tune: lasting}, "lasting with shards": {tune: lasting, shards: 2}} {
		s.controllers = 3
		t.Run(name, func(t *testing.T) {
			everyLevel(t, allLevels, s, func(w *world) {
				want := protocol.AnyKeys
				if s.tune == nil {
					want = w.usualKeys()
				}
				w.followKeys()(want)
			})
		})
	}
}

// Without a quorum, reads are served at once, and writes take all of op-timeout to fail.
func TestSimUnpaidDebtHarmsOnlyItsKey(t *testing.T) {
	everyLevel(t, orderedLevels[1:], shape{controllers: 3, durable: true, keyspaces: "lock: eviction=none memory=30%"}, func(w *world) {
		const other = "VALUE other0 0 3\r\nold\r\n"
		const lock = "VALUE lock:0 0 3\r\nold\r\n"
		p := w.pipelineTo(w.startProxies()[0])
		for _, prefix := range []string{"other", "cached", "lock:"} {
			w.fill(w.n(1), prefix, 1, "old")
		}
		w.must(p.ask("get other0 lock:0\r\n", other+lock+"END\r\n"))
		w.kill(w.n(2), w.n(3))
		time.Sleep(5 * time.Second)
		for _, c := range []struct{ key, value string }{{"cached0", ""}, {"absent", ""}, {"lock:0", lock}} {
			w.failAll(p, "set %s 0 0 1\r\nx\r\n", []string{c.key})
			w.must(p.ask("get other0 "+c.key+"\r\n", other+c.value+"END\r\n"))
		}
		w.must(p.ask("get cached0\r\nget other0\r\n", "SERVER_ERROR "+failure.OldValue.Error()+"\r\n"+other+"END\r\n"))
		w.start(w.n(2))
		w.await("a write is possible", func() error { return p.ask("delete cached1\r\n", "NOT_FOUND\r\n") })
		w.must(p.ask("get cached0\r\n", "END\r\n"))
		w.start(w.n(3))
	})
}

// A payment may go to a controller that lags behind the one from which a session reads.
func TestSimControllerThatLagsHidesNoLastingValue(t *testing.T) {
	everyLevel(t, orderedLevels[1:], shape{controllers: 3, durable: true, keyspaces: "lock: eviction=none memory=30%"}, func(w *world) {
		const both = "VALUE other0 0 3\r\nold\r\nVALUE lock:0 0 3\r\nold\r\nEND\r\n"
		p := w.pipelineTo(w.startProxies()[0])
		w.fill(w.n(1), "other", 1, "old")
		w.partition(w.n(1))
		time.Sleep(10 * time.Second)
		w.fill(w.n(2), "lock:", 1, "old")
		w.must(p.ask("get other0 lock:0\r\n", both))
		w.breakLink(w.n(2), w.n(3))
		time.Sleep(time.Minute)
		for _, m := range w.except(w.n(1)) {
			m.setFrozen(true) // the proxy moves to n1, and the idle session keeps its link
		}
		time.Sleep(3 * time.Second)
		for _, m := range w.machines {
			m.setFrozen(false)
		}
		time.Sleep(3 * time.Second)
		w.failAll(p, "set %s 0 0 1\r\nx\r\n", []string{"lock:0"})
		w.must(p.ask("get other0 lock:0\r\n", both))
		w.heal()
	})
}
