package sim

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/replica/policy"
)

// estimated asks for the estimate of a change. The result checks it against the items that are gone since.
func (w *world) estimated(form ...string) (check func()) {
	w.t.Helper()
	response, err := w.command(w.n(1), "/estimate", form...)
	w.must(err)
	var e status.Estimate
	w.must(json.Unmarshal([]byte(response), &e))
	return func() {
		w.t.Helper()
		time.Sleep(5 * time.Second)
		gone := e.Items - w.items()
		w.t.Logf("%v: %+v, and %d items are gone", form, e, gone)
		if off := gone - e.Evicted; max(off, -off) > e.Items/10 || e.Partial {
			w.t.Error("the estimate is wrong")
		}
	}
}

// fullCaches runs a test over memory and over servers. fill overfills the cache, with two fifths of sessions.
func fullCaches(t *testing.T, test func(w *world, fill func())) {
	t.Run("memory", func(t *testing.T) {
		twoLayouts(t, shape{controllers: 3, tune: sharedCache(policy.Adaptive)}, func(w *world) {
			test(w, func() { w.pourAll(w.n(1), withSessions(1100)) })
		})
	})
	t.Run("servers", func(t *testing.T) {
		twoLayouts(t, trio(), func(w *world) {
			test(w, func() { w.pour(w.n(1), withSessions(400), fillerValue, 10, 20*time.Millisecond) })
		})
	})
}

func withSessions(n int) (all []string) {
	for i := range n {
		all = append(all, fmt.Sprint([]string{"sessions:", "a", "sessions:", "b", "c"}[i%5], i))
	}
	return all
}

func TestSimChangeThatDoesNotFitEvictsNothing(t *testing.T) {
	fullCaches(t, func(w *world, fill func()) {
		fill()
		time.Sleep(time.Second)
		before, form := w.items(), []string{"action", "set", "prefix", "sessions:", "option", "level=linearizable"}
		_, err := w.command(w.n(2), "/estimate", form...)
		if w.sharded() { // a program that asks for no estimate
			err = w.changeKeyspace(w.n(2), form...)
		}
		advice := regexp.MustCompile(`memory=\d+%`).FindString(fmt.Sprint(err))
		if advice == "" || w.items() != before {
			w.t.Fatalf("%d of %d items are left: %v", w.items(), before, err)
		}
		form = append(form, "option", advice)
		check := w.estimated(form...)
		if !w.sharded() {
			w.divide(1, 3)
		}
		w.must(w.changeKeyspace(w.n(1), form...))
		check()
	})
}

func TestSimChangeThatEvictsNeedsConsent(t *testing.T) {
	fullCaches(t, func(w *world, fill func()) {
		change := func(line string) error {
			fields := strings.Fields(line)
			_, err := w.command(w.n(2), fields[0], fields[1:]...)
			return err
		}
		evicting := []string{"/shards shards 3"}
		if w.sharded() {
			w.must(change("/keyspaces action set prefix a option memory=30%")) // the cache is empty
			time.Sleep(10 * time.Second)
			evicting = append(evicting, "/keyspaces action set prefix lock: option eviction=none option memory=50%", "/keyspaces action remove prefix a")
		}
		fill()
		time.Sleep(30 * time.Second) // until the evictions of the fill have ended
		before := w.items()
		for _, line := range evicting {
			if err := change(line); !strings.Contains(fmt.Sprint(err), "evict=1") {
				w.t.Errorf("%s: %v", line, err)
			}
		}
		time.Sleep(10 * time.Second)
		if after := w.items(); after != before {
			w.t.Errorf("%d of %d items are left", after, before)
		}
		if w.sharded() {
			w.must(change("/keyspaces action set prefix a option max-ttl=1h")) // it needs no room
		}
	})
}

// The estimate is incomplete, as a controller has just crashed.
func TestSimChangeThatTakesNoRoomNeedsNoConsent(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 3, keyspaces: "a: memory=30%"}, func(w *world) {
		w.kill(w.except(w.n(1), w.leader(w.machines...))[0])
		_, err := w.command(w.n(1), "/keyspaces", "action", "set", "prefix", "a:", "option", "memory=40%")
		if !strings.Contains(fmt.Sprint(err), "evict=1") {
			w.t.Errorf("a new share: %v", err)
		}
		_, err = w.command(w.n(1), "/keyspaces", "action", "set", "prefix", "a:", "option", "max-ttl=1h")
		w.must(err)
	})
}

func TestSimEstimatesAreNearTheEvictions(t *testing.T) {
	fullCaches(t, func(w *world, fill func()) {
		if !w.sharded() {
			fill()
			check := w.estimated("shards", "3", "replicas", "2")
			w.divide(3, 2)
			check()
			fill()
			check = w.estimated("replicas", "3")
			w.must(w.setReplicas(w.n(1), 3))
			w.awaitHealthy()
			check()
			return
		}
		for _, change := range []string{
			"set prefix lock: option eviction=none option memory=15%",
			"set prefix sessions: option memory=50%",
			"set prefix sessions: option max-ttl=1h",
			"set prefix sessions: option level=causal",
			"remove prefix sessions:",
		} {
			fill()
			form := strings.Fields("action " + change)
			check := w.estimated(form...)
			w.must(w.changeKeyspace(w.n(1), form...))
			check()
		}
	})
}

// The controller that dies is the first holder of a shard.
func TestSimFailedMigrationCountsItsEvictions(t *testing.T) {
	s := trio()
	s.shards = 3
	everyLevel(t, outerLevels, s, func(w *world) {
		w.overfill()
		before := w.items()
		hasRoom := w.atStep(config.Migration, migrationHasRoom)
		w.tasks.Go(func() {
			<-hasRoom
			w.kill(w.n(3))
		})
		err := w.setKeyspace(w.n(1), "img:", "memory=50%")
		gone, reported := before-w.items(), w.keyspaceTable().Last.Evicted
		if err == nil || gone == 0 || reported < gone*9/10 || reported > gone {
			w.t.Errorf("%d items are gone, and %d reported: %v", gone, reported, err)
		}
	})
}
