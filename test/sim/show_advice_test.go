package sim

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/report/health"
	"github.com/attunekv/attune/internal/report/status"
)

func (w *world) verdictOf(m *machine) (v health.Verdict) {
	w.t.Helper()
	w.must(w.get(m, "/api/health", &v))
	return v
}

// requireWarned checks that exactly the wanted controllers have a warning with a text, and returns the whole text.
func (w *world) requireWarned(text string, want ...string) (whole string) {
	w.t.Helper()
	var have []string
	for _, warning := range w.warningsWith(text) {
		have, whole = append(have, warning.Controllers...), warning.Text
	}
	if !slices.Equal(have, want) {
		w.t.Fatalf("%v are warned of, want %v: %s", have, want, whole)
	}
	return whole
}

// moveAway delays all that some machines send or receive, and waits until that is measured. The delay grows in steps, as a
// large one that comes at once is a silence, for which a leader is replaced.
func (w *world) moveAway(delay time.Duration, far ...*machine) {
	const steps, step = 4, 150 * time.Millisecond
	for i := range time.Duration(steps) {
		w.net.SetDistance(func(from, to netip.Addr) time.Duration {
			if slices.ContainsFunc(far, func(m *machine) bool { return m.ip == from || m.ip == to }) {
				return delay * (i + 1) / steps
			}
			return 0
		})
		time.Sleep(step)
	}
	time.Sleep(10 * time.Second)
}

func TestSimFarLeaderIsNamed(t *testing.T) {
	const far = "round trip to a quorum"
	everyLevel(t, orderedLevels, shape{controllers: 3}, func(w *world) {
		leader := w.leader(w.machines...)
		w.moveAway(40*time.Millisecond, w.except(leader)[0])
		w.requireWarned(far)
		w.moveAway(40*time.Millisecond, w.machines...)
		w.requireWarned(far)

		// The leader stays for as long as both peers have lately had slow links themselves.
		strand := func(delay time.Duration) {
			for _, m := range w.except(leader) {
				w.moveAway(40*time.Millisecond, m)
			}
			w.moveAway(delay, leader)
		}
		strand(150 * time.Millisecond) // beyond the timeout of a probe of membership gossip
		w.requireWarned(far, leader.name)
		strand(40 * time.Millisecond)
		_, to, _ := strings.Cut(w.requireWarned(far, leader.name), "attune leader transfer --to ")
		w.requireText(leader, "/metrics", "\nattune_quorum_round_trip_seconds 0.08")
		w.requireText(leader, "/metrics", fmt.Sprintf("\nattune_peer_round_trip_seconds{member=%q} 0.08", to))
		_, err := w.command(leader, "/leader/transfer", "to", to)
		w.must(err)
		w.leader(w.machines...)
		w.requireWarned(far)
	})
}

// Distance matters only for a controller that orders the writes of clients.
func TestSimFarControllerIsNamedIfItLeadsShards(t *testing.T) {
	for name, s := range map[string]shape{
		"linearizable":     {level: linearizable, shards: 3},
		"keyspace":         {level: eventual, keyspaces: "lock: level=linearizable"},
		"eventual":         {level: eventual, shards: 2},
		"one causal shard": {level: causal},
	} {
		s.controllers = 3
		t.Run(name, func(t *testing.T) {
			simulate(t, s, func(w *world) {
				leaders := func() (names []string) {
					p, _ := w.placement(w.n(1)) // it is empty without shards
					for _, sh := range p.Shards {
						names = append(names, sh.Leader)
					}
					return names
				}
				for _, m := range w.machines {
					w.moveAway(40*time.Millisecond, m)
					if slices.Contains(leaders(), m.name) {
						w.requireWarned("it leads shards", m.name)
					} else {
						w.requireWarned("round trip")
					}
					var own status.Summary
					w.must(w.get(w.except(m)[0], "/api/node", &own))
					if trip := own.Member(m.name).RoundTrip; trip < 80*time.Millisecond || trip > 90*time.Millisecond {
						w.t.Errorf("the round trip to %v is %v", m, trip)
					}
				}
			})
		})
	}
}

func TestSimDifferingUsersAreNamed(t *testing.T) {
	test := func(w *world) {
		write := func(m *machine, users string) {
			w.must(os.WriteFile(filepath.Join(w.dir, m.name+".users"), []byte("anonymous\n"+users), 0o600))
		}
		w.tune = func(c *controller.Config) { c.AuthFile = filepath.Join(w.dir, c.Name+".users") }
		write(w.n(1), "blog:a\n")
		write(w.n(2), "blog:a\nshop:b prefix=cart:\n")
		write(w.n(3), "shop:c prefix=cart:\nblog:a\n")
		w.start(w.machines...)
		w.awaitHealthy()
		w.requireWarned("differ in names or rights from those of n2, n3", "n1")
		for _, route := range []string{"/api/cluster", "/api/health"} {
			body, err := w.request(w.n(2), route, nil, clientTimeout)
			if text := string(body); err != nil || strings.Contains(text, "shop") || strings.Contains(text, `"users"`) {
				w.t.Errorf("%s reveals users: %s, %v", route, body, err)
			}
		}
		write(w.n(1), "blog:a\nshop:b prefix=cart:\n")
		time.Sleep(10 * time.Second)
		w.requireWarned("auth-file")
	}
	for name, s := range map[string]shape{"one shard": {level: eventual, controllers: 3}, "shards": {level: linearizable, controllers: 3, shards: 2}} {
		t.Run(name, func(t *testing.T) { simulateStart(t, s, test) })
	}
}

// No controller has restarted without its data, so the lost ones might still return.
func TestSimLostQuorumNamesTheSurvivor(t *testing.T) {
	everyLevel(t, orderedLevels, shape{controllers: 5, durable: true}, func(w *world) {
		w.partition(w.n(1))
		w.leader(w.machines[1:]...)
		written := w.fill(w.n(2), "k", 10, "v")
		time.Sleep(time.Second)
		w.kill(w.machines[2:]...)
		time.Sleep(10 * time.Second) // if n2 leads, it must step down, or it sends the writes to n1
		w.heal()
		requireAdvice := func() {
			time.Sleep(30 * time.Second)
			for _, m := range w.running() {
				want := "attune recover --force-new-cluster --controller n2 --admin " + w.n(2).addr(adminPort)
				if d := w.verdictOf(m).Degraded; d.Command != want || strings.Contains(fmt.Sprint(d.Next), "attune leave") {
					w.t.Fatalf("%v advises %+v", m, d)
				}
			}
		}
		requireAdvice()
		w.crashAndStart(0, w.n(1), w.n(2))
		requireAdvice()
		_, err := w.recover(w.n(2))
		w.must(err)
		w.kill(w.n(1))
		w.await("the survivor serves", w.allReady)
		w.awaitValues(written, "v")
	})
}
