package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/lab/history"
)

// clientTimeout is longer than a controller may take to respond: twice op-timeout, and a cutover.
const clientTimeout = 6 * time.Second

// versionSkew is how far versions may be ahead of the time: after a command of unknown outcome, by its op-timeout.
const versionSkew = 1500 * time.Millisecond

func (w *world) target(m *machine) history.Target {
	return history.Target{Name: m.name, Addr: m.addr(clientPort), Dialer: w.client}
}

func (w *world) targets(machines []*machine) (all []history.Target) {
	for _, m := range machines {
		all = append(all, w.target(m))
	}
	return all
}

// connect opens a connection that lasts until the end of the test.
func (w *world) connect(m *machine) *history.Client {
	c, err := history.Dial(w.target(m), false, clientTimeout)
	w.must(err)
	return c
}

// do executes a command on a connection of its own.
func (w *world) do(m *machine, op history.Op) history.Outcome {
	c, err := history.Dial(w.target(m), false, clientTimeout)
	if err != nil {
		return history.Outcome{Value: err.Error()}
	}
	defer c.Close()
	return c.Do(op, 0)
}

// doAll executes a command for each key, all at the same time.
func (w *world) doAll(m *machine, kind history.Kind, keys []string, value string) map[string]history.Outcome {
	outcomes := make([]history.Outcome, len(keys))
	var doing sync.WaitGroup
	for i, key := range keys {
		doing.Go(func() { outcomes[i] = w.do(m, history.Op{Kind: kind, Key: key, Value: value}) })
	}
	doing.Wait()
	byKey := make(map[string]history.Outcome)
	for i, key := range keys {
		byKey[key] = outcomes[i]
	}
	return byKey
}

// having returns the keys whose outcome has a status.
func having(status history.Status, outcomes map[string]history.Outcome) (keys []string) {
	for key, out := range outcomes {
		if out.Status == status {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// forEveryShard returns a number of keys of which every shard gets some. Each cluster has a hash of its own, which
// leaves a given shard without any once in 10^13 runs.
func (w *world) forEveryShard() int { return 30 * w.shards }

// keys returns n keys with a prefix.
func keys(prefix string, n int) (all []string) {
	for i := range n {
		all = append(all, fmt.Sprint(prefix, i))
	}
	return all
}

// fill stores a value under n keys with a prefix, and waits until it is replicated.
func (w *world) fill(m *machine, prefix string, n int, value string) []string {
	w.t.Helper()
	all := keys(prefix, n)
	if stored := having(history.Stored, w.doAll(m, history.Set, all, value)); len(stored) != n {
		w.t.Fatalf("%v has stored %d of %d items", m, len(stored), n)
	}
	time.Sleep(history.ReplicationDelay)
	return all
}

// have returns an error unless all running controllers return a value for all keys; "" is a miss.
func (w *world) have(keys []string, value string) error {
	want := history.Hit
	if value == "" {
		want = history.Miss
	}
	for _, m := range w.running() {
		read, err := history.ReadAll(w.target(m), keys)
		if err != nil {
			return err
		}
		wrong := slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return read[key].Status == want && read[key].Value == value })
		if len(wrong) > 0 {
			return fmt.Errorf("at %v, %d of %d keys are not %.40q: %s is %.80v", m, len(wrong), len(keys), value, wrong[0], read[wrong[0]])
		}
	}
	return nil
}

// awaitValues waits until have returns nil.
func (w *world) awaitValues(keys []string, value string) {
	w.t.Helper()
	w.await("all controllers have the items", func() error { return w.have(keys, value) })
}

// probeKeys are enough to reach each of a few shards.
var probeKeys = keys("probe-", 24)

// probe writes probeKeys, and returns how many of the writes fail, and one failure.
func (w *world) probe(m *machine) (failed int, err error) {
	for _, out := range w.doAll(m, history.Set, probeKeys, "probe") {
		if out.Status != history.Stored {
			failed++
			err = errors.New(out.Value)
		}
	}
	return failed, err
}

// grantedTwice tries to acquire locks at each of some controllers, and returns those that several granted.
func (w *world) grantedTwice(locks []string, at ...*machine) (twice []string) {
	granted := make([][]string, len(at))
	var acquiring sync.WaitGroup
	for i, m := range at {
		acquiring.Go(func() { granted[i] = having(history.Stored, w.doAll(m, history.Add, locks, m.name)) })
	}
	acquiring.Wait()
	seen := make(map[string]bool)
	for _, lock := range slices.Concat(granted...) {
		if seen[lock] {
			twice = append(twice, lock)
		}
		seen[lock] = true
	}
	return twice
}

// load is clients that record their commands.
type load struct {
	w         *world
	recorders []*history.Recorder
	cancel    context.CancelFunc
	working   sync.WaitGroup
	hops      bool
	size      int // of the values of registers
	// proxies, unless nil, are where the clients connect in place of the controllers.
	proxies []history.Target

	// rules relax the checkers at causal and eventual. Their times are those of now.
	rules history.Rules
	// stableOwners demands exact read-modify-write at these levels, too.
	stableOwners bool
	// amend, unless nil, changes each trial before it is judged.
	amend func(*history.Trial)

	agreedAfter time.Duration // how long finish has waited for the controllers to agree
}

// startLoad gives each of some controllers a client for each workload, which pauses between commands, and
// stays there whatever happens.
func (w *world) startLoad(at []*machine, pause time.Duration, workloads ...history.Workload) *load {
	return (&load{w: w}).start(at, pause, workloads)
}

// startHopping is startLoad with clients that send each command to a random controller.
func (w *world) startHopping(at []*machine, pause time.Duration, workloads ...history.Workload) *load {
	return (&load{w: w, hops: true}).start(at, pause, workloads)
}

func (l *load) start(at []*machine, pause time.Duration, workloads []history.Workload) *load {
	w := l.w
	var ctx context.Context
	ctx, l.cancel = context.WithCancel(w.t.Context())
	for i, workload := range workloads {
		if w.sharded() {
			workload.Tags = 4
		}
		r := &history.Recorder{
			Targets: w.targets(at), Clients: len(at), Stay: !l.hops, Hop: l.hops, Workload: workload,
			Pause: pause, Timeout: clientTimeout, Seed: w.seed<<8 + uint64(i),
		}
		if l.proxies != nil {
			r.Targets, r.Clients = l.proxies, len(l.proxies)
		}
		if workload.Name == history.Registers.Name {
			r.Size = l.size
		}
		r.Begin()
		l.recorders = append(l.recorders, r)
		l.working.Go(func() { r.Run(ctx) })
	}
	w.tasks.Go(l.working.Wait)
	return l
}

// now is the clock of the histories.
func (l *load) now() int64 { return l.recorders[0].Now() }

// clock converts a time to the clock of the histories.
func (l *load) clock(t time.Time) int64 { return int64(t.Sub(l.recorders[0].Time(0))) }

// finish ends the load, and judges it by the checkers of the cluster's level. It returns all commands.
func (l *load) finish() (all history.History) {
	w := l.w
	w.t.Helper()
	l.cancel()
	l.working.Wait()
	time.Sleep(history.ReplicationDelay)
	for _, r := range l.recorders {
		h := r.History()
		all = append(all, h...)
		w.onlyKnownErrors(h)
		if r.Answered() == 0 {
			w.t.Errorf("%s: no command was executed", r.Workload.Name)
		}
		var final history.Survey
		began := time.Now()
		w.await("the controllers agree on "+r.Workload.Name, func() (err error) {
			l.agreedAfter = max(l.agreedAfter, time.Since(began))
			final, err = r.Survey(w.targets(w.running()), h.Keys())
			err = cmp.Or(err, final.Agree())
			if err != nil {
				fmt.Fprintln(w.journal.out, w.journal.stamp(time.Now()), err)
			}
			return err
		})
		// The search would not find the first value of a counter, and finds nothing in unique sets.
		unsearched := r.Workload.Name == history.UniqueSets.Name || r.Workload.Name == history.Increments("").Name
		trial := history.Trial{
			Level: w.levelOf(r.Workload.Prefix), Sharded: w.sharded(), Workload: r.Workload, History: withoutRejected(h), Final: &final,
			Rules: l.rules, StableMembers: l.stableOwners, Unsearched: unsearched,
		}
		if l.proxies != nil {
			w.allowRemovals(&trial)
		}
		trial.Rules.Skew = cmp.Or(trial.Rules.Skew, versionSkew)
		if l.hops {
			trial.Process = history.ByClient
		}
		if l.amend != nil {
			l.amend(&trial)
		}
		for _, f := range trial.Judge() {
			if f.Err != nil {
				w.t.Errorf("%s (its clock began at %s) violates %s: %.3000v", r.Workload.Name, w.journal.stamp(r.Time(0)), f.Check, f.Err)
			}
		}
	}
	return all
}

// withoutRejected removes the commands that a controller has reported as not executed. The checkers
// then object if one has had an effect.
func withoutRejected(h history.History) history.History {
	return slices.DeleteFunc(slices.Clone(h), func(e history.Event) bool {
		text, failed := strings.CutPrefix(e.Out.Value, "SERVER_ERROR ")
		return e.Out.Status == history.Unknown && failed && failure.OutcomeOf(text) != failure.Unknown
	})
}

// outOfMemory is an error of the memcache protocol itself.
const outOfMemory = "out of memory storing object"

// onlyKnownErrors checks that every error of a controller in a history is in the catalogue.
func (w *world) onlyKnownErrors(h history.History) {
	for _, e := range failures(h) {
		text, failed := strings.CutPrefix(e.Out.Value, "SERVER_ERROR ")
		if failed && failure.Find(text) == nil && text != outOfMemory {
			w.t.Errorf("an error is not in the catalogue: %v", e)
			return
		}
	}
}

// noGap checks that a history has no longer time than most without a completed write.
func (w *world) noGap(h history.History, most time.Duration) {
	w.t.Helper()
	end := int64(0)
	for _, e := range h {
		end = max(end, e.Call)
	}
	if gap, at := h.Gap(0, end, func(e history.Event) bool { return e.Op.Kind != history.Get }); gap > most {
		w.t.Errorf("no write for %v, from %v after the load began; at most %v is allowed", gap, time.Duration(at), most)
	}
}

// failures returns the commands that got an error, or no response.
func failures(h history.History) history.History {
	return slices.DeleteFunc(slices.Clone(h), func(e history.Event) bool { return e.Out.Status != history.Unknown })
}

func (w *world) noFailures(h history.History) {
	w.t.Helper()
	if failed := failures(h); len(failed) > 0 {
		w.t.Errorf("%d commands failed, such as %v", len(failed), failed[0])
	}
}

// writer is one client that writes keys of all shards in turn, and connects again after an error. The keys are
// its own: after a command of unknown outcome, others on that key wait until it can have no effect any more.
type writer struct {
	stop chan struct{}
	done chan struct{}

	failures []string
	longest  time.Duration // without a write
	lost     time.Duration // in all waits above 100 ms
}

// startWriters gives each of some controllers a writer that sets, and one that adds. At causal and eventual, an
// add needs the owner of its key.
func (w *world) startWriters(at ...*machine) (all []*writer) {
	for i, m := range at {
		all = append(all, w.startWriter(m, history.Set, i), w.startWriter(m, history.Add, i))
	}
	return all
}

func (w *world) startWriter(m *machine, kind history.Kind, number int) *writer {
	wr := &writer{stop: make(chan struct{}), done: make(chan struct{})}
	c := w.connect(m)
	w.tasks.Go(func() {
		defer close(wr.done)
		last := time.Now()
		waited := func() {
			gap := time.Since(last)
			last = time.Now()
			wr.longest = max(wr.longest, gap)
			if gap > 100*time.Millisecond {
				wr.lost += gap
			}
		}
		defer waited()
		for i := 0; ; i++ {
			select {
			case <-wr.stop:
				return
			case <-w.t.Context().Done():
				return
			case <-time.After(10 * time.Millisecond):
			}
			out := c.Do(history.Op{Kind: kind, Key: fmt.Sprintf("%v-%d-%d", kind, number, i%64), Value: "w"}, 0)
			if out.Status == history.Stored || out.Status == history.NotStored {
				waited()
				continue
			}
			wr.failures = append(wr.failures, fmt.Sprintf("%s %v at %v: %s", w.journal.stamp(time.Now()), kind, m, out.Value))
			c.Close()
			if again, err := history.Dial(w.target(m), false, clientTimeout); err == nil {
				c = again
			}
		}
	})
	return wr
}

// finish ends the writer, whose results may be read then.
func (wr *writer) finish() {
	close(wr.stop)
	<-wr.done
}
