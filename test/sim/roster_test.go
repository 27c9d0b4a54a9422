package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/report/failure"
)

var durableTrio = shape{level: eventual, controllers: 3, durable: true}

const strongMiss = "mg absent v Pread=linearizable\r\n"

// forget is attune leave for a dead member. The response or the refusal must contain want.
func (w *world) forget(at *machine, name, want string) {
	w.t.Helper()
	response, err := w.command(at, "/forget", "name", name, "lost", "yes")
	compact := strings.Join(strings.Fields(response), "")
	if got := fmt.Sprint(compact, err); !strings.Contains(got, want) {
		w.t.Errorf("forgetting %s gives %q, want %q", name, got, want)
	}
}

func TestSimStoppedMembersAreMissedByName(t *testing.T) {
	simulate(t, durableTrio, func(w *world) {
		w.must(w.stop(w.n(2), w.n(3)))
		time.Sleep(settling)
		w.requireText(w.n(1), "/api/health", `"status":"degraded","degraded":{"problems":["n2, n3 have stopped"]`)
		w.requireText(w.n(1), "/api/cluster", "Each key has 1 of 3 copies")
		w.must(w.ready(w.n(1)))
		w.restartInTurn(w.n(1))
		w.awaitProblems("n2, n3 cannot be reached from n1")
		w.start(w.n(2), w.n(3))
		w.awaitHealthy()
		w.awaitProblems("")
	})
}

func TestSimDeadMemberIsForgotten(t *testing.T) {
	s, expect := durableTrio, 3
	s.tune = func(c *controller.Config) { c.Expect = expect }
	simulate(t, s, func(w *world) {
		w.forget(w.n(1), "n3", "n3 still runs")
		w.forget(w.n(1), "n9", "has no member n9")
		w.kill(w.n(3))
		time.Sleep(time.Minute)
		w.restartInTurn(w.n(1)) // n3 is unseen here, and failed at n2
		w.forget(w.n(1), "n3", `{"at":["n1","n2"],"missed":[]}`)
		w.restartInTurn(w.n(2))
		for _, m := range w.running() {
			w.say(m, strongMiss, "EN\r\n")
		}
		w.awaitProblems("1 of 3 members is missing")
		expect = 2
		w.restartInTurn(w.n(1), w.n(2))
		w.awaitProblems("")
		w.bury(w.n(1), "deleted", 20)
		w.awaitCollected()
		expect = 3
		w.start(w.n(3))
		w.awaitHealthy()
	})
}

func TestSimMinorityForgetsNoMember(t *testing.T) {
	simulate(t, shape{level: eventual, controllers: 5, durable: true}, func(w *world) {
		w.must(w.stop(w.n(5)))
		w.partition(w.n(4))
		time.Sleep(time.Minute)
		w.forget(w.n(4), "n1", "only 1 of 4 members")
		w.forget(w.n(1), "n5", `"missed":["n4"]`)
		w.heal()
		time.Sleep(time.Minute)
		w.requireText(w.n(1), "/api/health", `"status":"ok"`)
		w.requireText(w.n(4), "/api/health", "n5 has stopped")
		w.forget(w.n(1), "n5", `"missed":[]`)
		w.awaitProblems("")
	})
}

func TestSimStrongerReadAwaitsNoMemberThatHasLeft(t *testing.T) {
	simulate(t, durableTrio, func(w *world) {
		w.leave(w.n(3))
		w.restartInTurn(w.n(1))
		w.say(w.n(1), strongMiss, "EN\r\n")
	})
}

func TestSimLastOfTwoForgetsItsPeer(t *testing.T) {
	simulate(t, recipe(twoMachinesRecipe), func(w *world) {
		w.kill(w.n(2))
		time.Sleep(time.Minute)
		w.say(w.n(1), strongMiss, fmt.Sprintf("SERVER_ERROR %v\r\n", failure.TooFewReplicas))
		w.forget(w.n(1), "n2", `"at":["n1"]`)
		w.say(w.n(1), strongMiss, "EN\r\n")
	})
}

// The machine of a controller that has stopped in order is silent, as in a reboot.
func TestSimStrongerReadsGoOnDuringAReboot(t *testing.T) {
	simulate(t, durableTrio, func(w *world) {
		w.must(w.stop(w.n(3)))
		w.partition(w.n(3))
		time.Sleep(time.Minute)
		w.say(w.n(1), strongMiss, "EN\r\n")
	})
}

func TestSimMemberIsForgottenWhereItsNameIsUnknown(t *testing.T) {
	simulate(t, shape{level: eventual, controllers: 3}, func(w *world) {
		w.kill(w.n(3))
		time.Sleep(time.Minute)
		w.restart(w.n(1))
		w.await("both are ready", w.allReady)
		w.forget(w.n(1), "n9", "restart with a lower expect")
		w.forget(w.n(1), "n3", `"at":["n1","n2"]`)
		w.say(w.n(1), strongMiss, "EN\r\n")
	})
}
