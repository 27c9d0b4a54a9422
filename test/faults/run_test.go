package faults

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/attunetest"
)

const (
	linearizable = "linearizable"
	sequential   = "sequential"
	causal       = "causal"
	eventual     = "eventual"
)

// long says whether the whole matrix runs.
var long = os.Getenv("ATTUNE_FAULTS") == "long"

// onlyLong skips a row that the short matrix has no time for.
func onlyLong(t *testing.T) {
	t.Helper()
	if !long {
		t.Skip("set ATTUNE_FAULTS=long to run it")
	}
}

// pick returns what the matrix that runs wants.
func pick[T any](short, whole T) T {
	if long {
		return whole
	}
	return short
}

// beside lets a row run while others do, as rows mostly wait. In the long matrix, whose load is
// higher, and for pictures, they run one at a time. A row compiles what it needs before this call,
// when no other cluster runs.
func beside(t *testing.T) {
	if !long && screenshots == "" {
		t.Parallel()
	}
}

// levels are those that a row runs at: the short matrix takes the first.
func levels(t *testing.T, f func(t *testing.T, level string), names ...string) {
	for _, level := range names[:pick(1, len(names))] {
		t.Run(level, func(t *testing.T) { f(t, level) })
	}
}

// counterBegin is what the counter of a row that has one begins with.
const counterBegin = 1000

// scenario is a cluster, what clients do, and what happens to it meanwhile.
type scenario struct {
	attunetest.ClusterOptions
	workload history.Workload
	clients  int           // 0: 8
	pause    time.Duration // 0: 2 ms, or 12 ms in the short matrix
	size     int
	hop      bool
	idle     int // so many controllers, the last ones, have no clients
	// prepare runs before the clients start.
	prepare func(s *stage)
	// faults run once commands are answered; when they return, the network is
	// healed, and the clients go on until they are answered again.
	faults func(s *stage)
	// keeps so many keys, which are spread before the faults (as stage.values), and are
	// at every controller after them.
	keeps int
	// unfailing says that every command is answered while the faults run.
	unfailing bool
	// sums says that the history is that of one counter, which began at counterBegin,
	// and not judged by search, for which it has too much at a time.
	sums bool
	// lossy rows may lose acknowledged sets: KeptSets is not asked.
	lossy bool
	// rules are those of the levels without a leader. See replicas_test.go.
	rules history.Rules
	// bounded counters may lose increments, and do none twice.
	bounded bool
}

// stage is a scenario under way.
type stage struct {
	*attunetest.Cluster
	t       *testing.T
	rec     *history.Recorder
	targets []history.Target
	losses  []history.Loss
	values  map[string]string // see scenario.keeps
}

// run runs a scenario and checks what its clients saw, which it returns.
func run(t *testing.T, sc scenario) (*stage, history.History) {
	t.Helper()
	seed := rand.Uint64()
	if v := os.Getenv("ATTUNE_FAULTS_SEED"); v != "" {
		var err error
		seed, err = strconv.ParseUint(v, 10, 64)
		if err != nil {
			t.Fatal("ATTUNE_FAULTS_SEED: ", err)
		}
	}
	t.Logf("ATTUNE_FAULTS_SEED=%d", seed)
	sc.Seed = seed
	var patience time.Duration // 0: that of package history
	if sc.unfailing {
		patience = attunetest.Patience
	}
	if needsAnswers := sc.unfailing || sc.keeps > 0 || sc.sums; !needsAnswers { // its history is meant to have timeouts
		sc.Args = append([]string{"--op-timeout", "1s"}, sc.Args...)
	}
	s := start(t, sc.ClusterOptions)
	s.targets = s.targets[:len(s.targets)-sc.idle]
	s.rec = &history.Recorder{
		Targets: s.targets, Clients: cmp.Or(sc.clients, 8), Workload: sc.workload, Size: sc.size, Hop: sc.hop, Timeout: patience,
		Pause: cmp.Or(sc.pause, pick(12*time.Millisecond, 2*time.Millisecond)), Seed: seed,
	}
	s.rec.Begin()
	if sc.prepare != nil {
		sc.prepare(s)
	}
	sets := &history.Recorder{
		Targets: s.targets, Clients: 2, Workload: history.UniqueSets, Pause: pick(25*time.Millisecond, 10*time.Millisecond), Seed: seed + 1,
	}
	sets.Begin() // at about the same time, for those that look at both
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{}, 2)
	go func() { s.rec.Run(ctx); done <- struct{}{} }()
	go func() { sets.Run(ctx); done <- struct{}{} }()
	stop := func() {
		cancel()
		<-done
		<-done
	}
	stopped := false
	defer func() {
		if !stopped {
			stop()
		}
	}()

	s.progress("before the fault")
	if sc.keeps > 0 {
		s.values = s.fill(s.Nodes[0], "before", sc.keeps)
		for _, n := range s.Nodes {
			s.spread(n, s.values)
		}
	}
	from := s.rec.Now()
	if sc.faults != nil {
		sc.faults(s)
	}
	to := s.rec.Now()
	if s.Net != nil {
		s.Net.HealAll()
	}
	s.progress("after the fault")
	stop()
	stopped = true

	h, unique := s.rec.History(), sets.History()
	t.Logf("%d commands, %d of them answered; %d unique sets", len(h), h.Answered(), len(unique))
	if history.Leaderless(sc.Level) {
		s.agree(unique.Keys())
		unique = slices.DeleteFunc(unique, s.mayLose)
	}
	s.check(sc, h)
	if !sc.lossy {
		s.kept(unique)
	}
	for _, n := range s.Nodes {
		if sc.keeps > 0 && s.WaitReady(n) {
			s.reads(n, s.values)
		}
	}
	if sc.unfailing {
		s.failed(h, from, to)
	}
	return s, h
}

// progress waits until clients get answers.
func (s *stage) progress(when string) {
	s.t.Helper()
	begin := s.rec.Answered()
	attunetest.Eventually(s.t, "commands are answered "+when, func() bool { return s.rec.Answered() >= begin+50 })
}

// lastFor keeps a fault going until the clients have got a number of answers.
func (s *stage) lastFor(answers int64) {
	s.t.Helper()
	for end := s.rec.Answered() + answers; s.rec.Answered() < end && !s.t.Failed(); {
		s.progress("during the fault")
	}
}

// check has the checkers of the level judge h.
func (s *stage) check(sc scenario, h history.History) {
	s.t.Helper()
	trial := history.Trial{
		Level: sc.Level, Sharded: sc.workload.Tags > 0, Workload: sc.workload, History: h, Dir: s.Dir(), Rules: sc.rules,
		Unsearched: sc.sums, Begin: counterBegin, StableMembers: sc.sums && !sc.bounded, Expiry: history.ExpiryRules{Slack: time.Second * slack},
	}
	if sc.hop {
		trial.Process = history.ByClient
	}
	if history.Leaderless(sc.Level) {
		trial.Rules.MayLose = s.mayLose
	}
	if history.Leaderless(sc.Level) || sc.sums {
		sv := s.agree(h.Keys())
		trial.Final = &sv
	}
	for _, f := range trial.Judge() {
		if f.Err != nil {
			s.t.Errorf("%s: %v", f.Check, f.Err)
		}
	}
}

// kept checks that what was acknowledged is there, wherever one asks.
func (s *stage) kept(h history.History) {
	s.t.Helper()
	keys := make(map[string]bool)
	for _, e := range h {
		if e.Op.Kind == history.Set {
			keys[e.Op.Key] = true
		}
	}
	asked := 0
	for _, n := range s.Nodes {
		if n.Ready() != nil {
			continue
		}
		asked++
		final, err := s.settle([]history.Target{target(n)}, slices.Collect(maps.Keys(keys)))
		if err != nil {
			s.t.Error(err)
			continue
		}
		if _, err := history.KeptSets(h, final.Nodes[n.Name]); err != nil {
			s.t.Errorf("asked at %s: %v", n.Name, err)
		}
	}
	if asked == 0 {
		s.t.Error("no controller is ready at the end")
	}
}

// target is n for clients that outwait its op-timeout, so that the controller decides whether a command is too slow.
func target(n *attunetest.Controller) history.Target {
	return history.Target{Name: n.Name, Addr: n.Listen, BatchTimeout: attunetest.Patience}
}

// term is the Raft term that a controller is in.
func (s *stage) term(n *attunetest.Controller) uint64 {
	s.t.Helper()
	stats, err := n.Stats("attune")
	if err != nil {
		s.t.Error(err)
		return 0
	}
	term, err := strconv.ParseUint(stats["term"], 10, 64)
	if err != nil {
		s.t.Errorf("stats attune of %s has no term: %v", n.Name, stats)
	}
	return term
}

// ask executes one command, once.
func ask(n *attunetest.Controller, op history.Op) history.Outcome {
	c, err := history.Dial(history.Target{Addr: n.Listen}, false, attunetest.Patience/4)
	if err != nil {
		return history.Outcome{Value: err.Error()}
	}
	defer c.Close()
	return c.Do(op, 0)
}

func get(key string) history.Op { return history.Op{Kind: history.Get, Key: key} }

func set(key, value string) history.Op {
	return history.Op{Kind: history.Set, Key: key, Value: value}
}

// fill sets keys and returns what they are.
func (s *stage) fill(n *attunetest.Controller, prefix string, count int) map[string]string {
	s.t.Helper()
	c, err := history.Dial(target(n), false, attunetest.Patience)
	if err != nil {
		s.t.Fatal(err)
	}
	defer c.Close()
	values := make(map[string]string)
	for i := range count {
		key, value := fmt.Sprintf("%s-%d", prefix, i), fmt.Sprintf("%s.%d;", prefix, i)
		if out := c.Do(set(key, value), 0); out.Status != history.Stored {
			s.t.Fatalf("set %s: %v", key, out)
		}
		values[key] = value
	}
	return values
}

// reads checks what keys are at n; an empty value is a miss.
func (s *stage) reads(n *attunetest.Controller, values map[string]string) {
	s.t.Helper()
	read, err := history.ReadAll(target(n), keysOf(values))
	if err != nil {
		s.t.Errorf("reading at %s: %v", n.Name, err)
		return
	}
	for key, value := range values {
		out := read[key]
		if (value == "" && out.Status != history.Miss) || (value != "" && (out.Status != history.Hit || out.Value != value)) {
			s.t.Errorf("%s at %s: %.100v; want %.100q", key, n.Name, out, value)
			return
		}
	}
}

// gone are the keys of values, missing.
func gone(values map[string]string) map[string]string {
	missing := make(map[string]string)
	for key := range values {
		missing[key] = ""
	}
	return missing
}

// patient are flags with which no command times out because this machine is busy. The simulation asserts how long
// commands take.
var patient = []string{"--op-timeout", "20s"}

// start starts a cluster without a workload. It is patient, unless o has an op-timeout.
func start(t *testing.T, o attunetest.ClusterOptions) *stage {
	t.Helper()
	o.Args = slices.Concat(patient, o.Args)
	s := &stage{Cluster: attunetest.StartCluster(t, o), t: t}
	for _, n := range s.Nodes {
		s.targets = append(s.targets, target(n))
	}
	return s
}
