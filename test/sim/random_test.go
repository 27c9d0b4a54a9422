package sim

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/policy"
	"github.com/attunekv/attune/test/simnet"
)

// A seed chooses a cluster and its story: a few episodes, in each of which an operator may begin a change,
// faults come and overlap, everything heals, and the cluster must become healthy. Clients work at all
// controllers meanwhile, and the checkers judge what they have seen.

const (
	quickSeeds        = 40
	quickHashingSeeds = 8
	episodes          = 3
	// shortReplace is the replace-after of most clusters, and longFault the longest step of an episode.
	shortReplace = 4 * time.Second
	longFault    = 14 * time.Second
	// agreeWithin is how long the controllers of a healthy cluster may differ after the last write. A reconciliation
	// may be put off for 16 s.
	agreeWithin = 20 * time.Second
)

// milestones are states that the runs are meant to reach, each with a text of the log or the story that
// shows it, and the number of seeds among which it is certain to occur.
var milestones = []struct {
	text  string
	seeds int
}{
	{"a shard has moved to this controller", quickSeeds},
	{adoptedMessage, 200},
	{"resharding failed", 200},
	{migratedMessage, 200},
	{piecesMessage, 200},
	{failedPieceMessage, 200},
	{"a keyspace could not be changed", 200},
	{"continuing with this one", 200},
	{"it begins anew", 1000},
	{"reconciled with a peer", quickSeeds},
	{"expelled a controller", 1000},
	{"loaded the state from disk", quickSeeds},
	{"another controller relays", quickSeeds},
	{"handing over the last copy", 1000},
	{"kill all", 200},
	{"fetched missing values", quickSeeds},
	{"locks are exclusive", 200},
	{"aimed at a step", 200},
	{"evicted, as " + string(replica.CacheFull), quickSeeds},
	{"evicted, as " + string(replica.LostEverywhere), 200},
	{"evicted, as " + string(replica.MissedRemoval), quickSeeds},
	{"missed a value that was out of reach", 200},
	{"lacks values", 200},
	{"rolling restart", 200},
	{"a full cache has refused writes", 200},
	{"flush_all is done", quickSeeds},
	{"gets by a lease", quickSeeds},
	{"gets from the cache", quickSeeds},
	{"suspect the leaders at", quickSeeds},
}

func TestSimSeeds(t *testing.T) {
	first, seeds := setting(t, "ATTUNE_SIM_FIRST", 0), setting(t, "ATTUNE_SIM_SEEDS", quickSeeds)
	var mu sync.Mutex
	var outputs []string
	t.Cleanup(func() { requireMilestones(t, outputs) })
	for seed := first; seed < first+seeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if isolated {
				planOf(seed).run(t)
				return
			}
			t.Parallel()
			output := isolate(t)
			mu.Lock()
			defer mu.Unlock()
			outputs = append(outputs, output)
		})
	}
}

// logMilestones tells the parent process which milestones this run has reached.
func (w *world) logMilestones() {
	for _, m := range milestones {
		if w.journal.count(m.text) > 0 || strings.Contains(w.journal.story(), m.text) {
			w.t.Log("reached:", m.text)
		}
	}
}

// requireMilestones takes the output of each run.
func requireMilestones(t *testing.T, outputs []string) {
	all := strings.Join(outputs, "")
	for _, m := range milestones {
		if runs := strings.Count(all, "reached: "+m.text); runs > 0 {
			t.Logf("%5d runs: %s", runs, m.text)
		} else if len(outputs) >= m.seeds {
			t.Errorf("no run has reached %q", m.text)
		}
	}
}

// Tests whose names begin with TestSim run without the race detector, which makes them ten times slower.
func TestSeedsForTheRaceDetector(t *testing.T) {
	for seed := range uint64(4) {
		t.Run(fmt.Sprint(seed), randomPlan(seed).run)
	}
}

// story is the state of a random run.
type story struct {
	*world
	plan  plan
	load  *load
	delay time.Duration // of the healthy network

	borrowers *borrowers // nil unless the cluster lends

	divided     bool // it has several shards, or a resharding was begun
	leastCopies int  // of a shard, since the cluster was last healthy
	operating   sync.WaitGroup
	flood       *flood // nil before it has begun
	flooding    sync.WaitGroup
	past        []window // the episodes, each until the controllers have met again
	risks       []risk
	unsettled   []window // the ownersSettle after the faults of each episode
	unnoticed   []unnoticedReturn
	separations []separation

	// The episode in progress.
	began      int64               // by the clock of the load
	hung       int64               // when the first disk began to hang; 0 if none has
	disturbed  bool                // the network is, or a controller is down
	memoryLost bool                // a controller has ended, and without data-dir no other may
	crashed    int64               // when a controller without data-dir ended without a handover; 0 if none has
	kills      int                 // how many controllers were killed
	apart      map[[2]string]int64 // since when two controllers are cut off from each other
	down       map[string]int64    // since when a controller does not run
	stopped    []cleanStop
}

func (p plan) play(w *world) {
	w.journal.note("pebble %v, hot-cache %d, policy %v, values of %d and %d bytes, capacity %d, slow repair %v, checkpoints %v",
		p.pebble, p.hotCache, p.policy, p.valueSize, p.floodSize, p.capacity, p.slowRepair, p.checkpoints)
	if p.advice != "" {
		w.journal.note("recommended by %q; write-acks %d, stronger reads %v", p.advice, p.writeAcks, p.strongerReads)
	}
	if p.regionSize > 0 {
		w.placeInRegions(p.regionSize)
	}
	s := &story{world: w, plan: p, delay: simnet.LocalDelay, divided: w.shards > 1 || w.hash != "", leastCopies: w.replicas}
	if w.rand.IntN(3) == 0 {
		s.delay = w.between(time.Millisecond, 10*time.Millisecond)
	}
	w.net.SetQuality(s.delay, 0)
	var workloads []history.Workload
	for i, load := range []history.Workload{history.Registers, history.CASRegisters, history.Counters, history.Appends, history.Removals, history.Locks} {
		if (i+int(w.seed/8))%3 == 0 {
			workloads = append(workloads, load)
		}
	}
	workloads = append(workloads, history.UniqueSets)
	if w.gossips() {
		workloads = append(workloads, history.Invalidations, history.Bursts)
	}
	if w.rand.IntN(3) == 0 {
		workloads = append(workloads, history.Expiring)
	}
	if p.strongerReads {
		workloads = append(workloads, history.MixedLevels())
	}
	for i := range workloads {
		workloads[i].Prefix = []string{"k:", "o:"}[w.rand.IntN(2)]
	}
	workloads = append(workloads, p.keyspaceWorkloads()...)
	proxies := s.startBorrowers()
	s.load = (&load{w: w, size: p.valueSize, amend: s.amend}).start(w.machines, 200*time.Millisecond, workloads)
	s.borrowers = s.borrow(proxies)
	failovers := w.startFailovers()
	defer s.requireNoObjections()
	s.useCarts(s.any(), history.Set)
	flooded := w.rand.IntN(episodes)
	for i := range episodes {
		time.Sleep(w.between(0, time.Second))
		s.episode(p.floodSize > 0 && i == flooded)
	}
	if w.rand.IntN(8) == 0 {
		s.restartInTurn()
	}
	time.Sleep((history.ExpiringTTL + 2) * time.Second)
	w.must(failovers.finish())
	s.borrowers.finish()
	s.borrowers = nil
	seen := s.load.finish()
	w.await("relays end for good", func() error {
		if ago := time.Since(w.journal.last("relaying to a peer has begun")); ago < 2*time.Second {
			return fmt.Errorf("one began %v ago", ago)
		}
		return nil
	})
	if s.flood != nil {
		s.checkFlood()
	}
	if w.rand.IntN(5) == 0 {
		s.flushAll(seen.Keys())
	}
	if s.load.agreedAfter > agreeWithin {
		w.t.Errorf("the controllers of a healthy cluster agree only after %v", s.load.agreedAfter)
	}
	for _, m := range w.machines {
		if refused, ok := w.stats(m)["refused_changes"]; ok && refused != "0" {
			w.t.Errorf("%s committed changes did not hold when %v applied them", refused, m)
		}
	}
	if w.journal.count("all replicas of a shard are lost") > 0 {
		w.t.Error("a shard was founded anew, although no fault has destroyed all of its copies")
	}
	s.noteLeases()
	s.noteCauses()
	w.logMilestones()
}

// flushAll requires that no item returns after flush_all, whatever happens in one more episode.
func (s *story) flushAll(keys []string) {
	keys = slices.DeleteFunc(keys, func(key string) bool { return s.keyspaceOf(key).FlushAll != "" })
	s.flush("flush_all")
	s.awaitReplication()
	s.episode(false)
	s.must(s.have(keys, ""))
}

func (s *story) episode(floods bool) {
	s.began, s.disturbed, s.memoryLost, s.crashed = s.load.now(), false, false, 0
	s.hung = 0
	s.kills = 0
	s.apart, s.down = make(map[[2]string]int64), make(map[string]int64)
	s.stopped = nil
	for _, m := range s.machines {
		s.useCarts(m, history.Get) // fills the hot caches
	}
	s.borrowers.unsettle()
	aim := s.operate()
	var first *machine // that a fault has struck
	for i := range 1 + s.rand.IntN(3) {
		struck := s.fault(aim)
		s.borrowers.strike()
		aim = nil
		first = cmp.Or(first, struck)
		if floods && i == 0 {
			s.beginFlood(cmp.Or(oneOf(s.rand, struck, struck, nil), s.any(), s.n(1)))
		}
		lasts := s.between(200*time.Millisecond, longFault)
		if s.rand.IntN(2) == 0 {
			lasts = s.between(100*time.Millisecond, 3*time.Second)
		}
		time.Sleep(lasts / 2)
		s.suspectAtRandom()
		s.useCarts(oneOf(s.rand, first, s.any()), oneOf(s.rand, history.Set, history.Set, history.Get))
		time.Sleep(lasts / 2)
		if i == 0 && s.rand.IntN(3) == 0 {
			s.operate() // in the middle of a fault
		}
	}
	if s.tombstoneMaxAge != 0 && s.rand.IntN(episodes) == 0 {
		time.Sleep(s.tombstoneMaxAge + 15*time.Second)
	}
	s.mendAll()
	relapses := s.plan.external() && first != nil && s.rand.IntN(5) > 0
	if relapses && s.relapse(first) {
		s.mendAll()
	}
	s.noteEndOfFaults()
	if floods {
		s.endFlood()
	}
	s.operating.Wait()
	s.awaitHealthy()
	s.noteUnnoticedReturns()
	if s.rehashes {
		s.awaitHomes()
	}
	if s.gossips() && (!s.durable || s.tombstoneMaxAge != 0) {
		s.awaitReplication() // else a kill or an expulsion in the next episode may take writes of this one along
	} else if s.gossips() {
		s.awaitMembers() // both sides of a partition are healthy, and own all keys, until they have met
	}
	s.past = append(s.past, s.episodeSoFar())
	if s.serversEach > 0 {
		s.awaitFilled()
	}
	if p, err := s.placement(s.n(1)); err == nil {
		s.leastCopies = min(p.Replicas, len(s.machines))
	}
	s.judge.forgetMigrations()
	s.excuseEpisode()
}

// mendAll ends all faults.
func (s *story) mendAll() {
	s.heal()
	s.net.SetQuality(s.delay, 0)
	for _, m := range s.machines {
		if m.disk.hangs.Load() || m.disk.free.Load() != nil {
			s.mendDisk(m)
		}
	}
	s.mendServers()
	s.borrowers.mend()
	s.startAll()
	s.judge.outages.end()
}

// restartInTurn is an orderly rolling restart. It is no fault, so it must lose nothing and raise no alarm.
func (s *story) restartInTurn() {
	time.Sleep(noticeWithin)
	if s.plan.policy == policy.None && s.flood != nil {
		time.Sleep(time.Duration(s.flood.ttl) * time.Second) // full peers rightly refuse the only replica of a shard
	}
	s.journal.note("rolling restart")
	began := s.load.now()
	for _, m := range s.machines {
		s.restart(m)
		s.awaitHealthy()
		s.awaitFilled()
	}
	s.past = append(s.past, window{began, s.load.now()})
}

// kill is world.kill, and begins outages.
func (s *story) kill(machines ...*machine) {
	s.judge.outages.strike(machines...)
	s.kills += len(machines)
	s.world.kill(machines...)
	for _, m := range machines {
		s.endPause(m)
	}
	if s.durable {
		s.excuseUnsaved(machines)
	}
}

// startAll starts the controllers that are down, in any order. Some come late, so that the first is alone for a while.
func (s *story) startAll() {
	longest := oneOf(s.rand, 500*time.Millisecond, 500*time.Millisecond, longFault)
	for _, i := range s.rand.Perm(len(s.machines)) {
		if m := s.machines[i]; m.process == nil {
			time.Sleep(s.between(0, longest))
			s.start(m)
		}
	}
}

// any returns a running controller, or nil.
func (s *story) any() *machine {
	running := s.running()
	if len(running) == 0 {
		return nil
	}
	return running[s.rand.IntN(len(running))]
}

// operate begins a command of an operator, and returns in the middle of the change. The result, unless
// nil, is a controller that has just taken one of its steps.
func (s *story) operate() (aim *machine) {
	at := s.any()
	if at == nil || s.plan.advice != "" { // a recommended cluster stays as the manual has it
		return nil
	}
	choice := s.rand.IntN(6)
	before, err := s.placement(at)
	if err != nil && choice < 4 && s.sharded() {
		replicas := 2 + s.rand.IntN(2)
		s.divided, s.leastCopies = true, min(s.leastCopies, replicas)
		return s.change(config.Resharding, reshardSteps, func() { _ = s.reshard(at, 3, replicas) })
	} else if err != nil {
		return nil
	}
	if s.rehashes && s.rand.IntN(2) == 0 {
		return s.rehash(at, before)
	}
	if s.plan.inPieces && choice < 3 {
		return s.divideInPieces(at, before)
	}
	switch choice {
	case 0:
		option := fmt.Sprint("shards=", 1+s.rand.IntN(3))
		s.judge.expectMigration(before, "k:")
		return s.change(config.Migration, migrationSteps, func() { _ = s.setKeyspace(at, "k:", option) })
	case 1:
		return s.change(config.Migration, migrationSteps, func() { s.changeLevelOfLocks(at) })
	case 2, 3:
		replicas := 1 + s.rand.IntN(3)
		s.leastCopies = min(s.leastCopies, replicas)
		s.operating.Go(func() { _ = s.setReplicas(at, replicas) })
		time.Sleep(s.between(0, 1500*time.Millisecond)) // a move takes about as long
	case 4:
		if len(s.machines) <= s.controllers && !s.disturbed {
			s.start(s.addMachine())
			time.Sleep(s.between(shortReplace, shortReplace+2*time.Second))
		}
	}
	return nil
}

// divideInPieces gives the keyspace "" other shards. It returns a controller when that has taken a random step of an early piece; nil if none does.
func (s *story) divideInPieces(at *machine, before status.Placement) *machine {
	shards := before.Keyspaces.All[len(before.Keyspaces.All)-1].Shards%3 + 1
	s.judge.expectMigration(before, "")
	reached := s.atPiece(s.rand.IntN(smallPieces+3), s.rand.IntN(migrationSteps))
	s.operating.Go(func() { _ = s.setKeyspace(at, "", fmt.Sprint("shards=", shards)) })
	select {
	case m := <-reached:
		s.journal.note("aimed at a step of a piece at %v", m)
		return m
	case <-time.After(longFault):
		return nil
	}
}

// change runs a command, and returns a controller when that has taken a random step; nil if none does.
func (s *story) change(kind config.Change, steps int, command func()) *machine {
	reached := s.atStep(kind, s.rand.IntN(steps))
	s.operating.Go(command)
	select {
	case m := <-reached:
		s.journal.note("aimed at a step of a %s at %v", kind, m)
		if s.rand.IntN(3) == 0 {
			time.Sleep(s.between(0, 200*time.Millisecond)) // it may just be committed
		}
		return m
	case <-time.After(3 * time.Second):
		return nil
	}
}

// changeLevelOfLocks makes a prefix linearizable. From the moment of success no lock may be granted twice,
// wherever its clients are.
func (s *story) changeLevelOfLocks(at *machine) {
	machines := slices.Clone(s.machines)
	prefix := fmt.Sprintf("lock%d:", time.Now().UnixMilli())
	if s.setKeyspace(at, prefix, "level=linearizable") != nil {
		return
	}
	if twice := s.grantedTwice(keys(prefix, 12), machines...); len(twice) > 0 {
		s.t.Errorf("granted twice after the keyspace became linearizable: %v", twice)
	}
	s.journal.note("locks are exclusive")
}

// fault begins a fault, at a controller unless that is nil. It lasts until the end of the episode. It returns the controller
// that it has struck, or nil if that does not run.
func (s *story) fault(m *machine) *machine {
	if down := s.except(s.running()...); len(down) > 0 && s.rand.IntN(3) == 0 {
		back := oneOf(s.rand, down...)
		delete(s.down, back.name)
		s.start(back) // perhaps alone, or within a cut
	}
	if m == nil || m.process == nil || s.rand.IntN(3) == 0 {
		m = s.any()
	}
	if m == nil {
		return nil
	}
	switch {
	case s.plan.slowRepair && !s.disturbed && s.rand.IntN(3) == 0:
		s.monopolize(m)
	case m.servers != nil && s.rand.IntN(3) == 0:
		s.serverFault(m)
	default:
		s.controllerFault(m)
	}
	s.disturbed = true
	for _, down := range s.except(s.running()...) {
		s.down[down.name] = cmp.Or(s.down[down.name], s.load.now())
	}
	if m.process == nil {
		return nil
	}
	return m
}

// controllerFault begins a fault of a controller, its links or its disk.
func (s *story) controllerFault(m *machine) {
	s.judge.outages.strike(m)
	others := s.except(m)
	other := others[s.rand.IntN(len(others))]
	kinds := 14
	if s.durable {
		kinds += 2
	}
	switch s.rand.IntN(kinds) {
	case 0, 1:
		if s.mayEnd(m) {
			s.kill(m)
		}
	case 2:
		s.stopInOrder(m)
	case 3:
		if s.durable && s.mayEnd(m) {
			s.journal.note("kill all")
			s.kill(s.running()...)
		}
	case 4, 5:
		s.split(m)
	case 6:
		s.split(m, other)
	case 7:
		s.breakLink(m, other)
	case 8:
		s.cutOneWay(m)
		s.separate(m, others...)
	case 9:
		s.pause(m)
	case 10:
		s.resetConnections(m)
	case 11:
		delay, loss := s.between(time.Millisecond, 50*time.Millisecond), s.rand.Float64()/10
		s.journal.note("delay %v, loss %.2f", delay, loss)
		s.net.SetQuality(delay, loss)
		s.judge.outages.strike(others...)
	case 12, 13:
		s.restartWithinACut(m)
	case 14:
		s.hangDisk(m)
		s.hung = cmp.Or(s.hung, s.load.now())
	case 15:
		s.fillDisk(m, oneOf[uint64](s.rand, belowReserve, lastMiB))
	}
}

func (s *story) restartWithinACut(m *machine) {
	s.split(m)
	time.Sleep(s.between(0, longFault/2))
	if s.mayEnd(m) {
		s.kill(m)
		s.start(m)
	}
	time.Sleep(s.between(0, longFault))
}

func (s *story) cutOneWay(m *machine) {
	if s.rand.IntN(2) == 0 {
		s.cut(m, s.except(m)...)
		return
	}
	for _, other := range s.except(m) {
		s.cut(other, m)
	}
}

// dispensable reports whether a controller may end without a handover. The story never destroys the last copy of an
// item, or a quorum: then any loss would be correct.
func (s *story) dispensable(m *machine) bool {
	return s.durable || (!s.memoryLost && !s.mayHaveLastCopy(m))
}

// mayEnd is dispensable before a kill, and notes what that may cost.
func (s *story) mayEnd(m *machine) bool {
	if !s.dispensable(m) {
		return false
	}
	if !s.durable {
		s.memoryLost = true
		s.crashed = s.load.now()
	}
	return true
}

// mayHaveLastCopy also counts one of two replicas whose peer has been cut off, as the map may have given that up.
func (s *story) mayHaveLastCopy(m *machine) bool {
	copies := s.leastCopies
	for pair, since := range s.apart {
		if !slices.Contains(pair[:], m.name) && s.load.now()-since > int64(shortReplace/2) {
			copies = s.leastCopies - 1
		}
	}
	return s.divided && copies < 2
}

// stopInOrder sends SIGTERM. In a healthy cluster that must lose nothing, with any number of replicas. After a fault
// it counts as a crash if the controller says that writes may be lost.
func (s *story) stopInOrder(m *machine) {
	healthy := !s.disturbed
	if m.disk.hangs.Load() || (!healthy && !s.dispensable(m)) { // no process ends while it waits for its disk
		return
	}
	s.memoryLost = true
	began, replicas := time.Now(), s.judge.replicasAt(m)
	s.terminate(m)
	s.endPause(m)
	select {
	case <-m.process.exited:
	case <-time.After(handoverStall):
		handsOver := !s.journal.last("handing over the last copy of shards before the stop").Before(began)
		if handsOver {
			s.mendServers() // the handover needs them, and a story may not destroy the last replica
		}
	}
	if err := s.awaitExit(m); healthy {
		s.must(err)
	} else if !s.durable && s.stopReportedLoss(began) {
		s.crashed = s.load.clock(began)
	}
	if !s.durable {
		handedOver := func(h *holder) bool { return !s.journal.handoverFailedSince(began, h) }
		s.judge.noteLastRecords(slices.DeleteFunc(replicas, handedOver))
	}
	if s.gossips() {
		s.stopped = append(s.stopped, cleanStop{m, s.load.now(), make(map[string]int64)})
	}
}

func (s *story) stopReportedLoss(since time.Time) bool {
	logged := func(message string) bool { return !s.journal.last(message).Before(since) }
	return logged("the handover has failed") ||
		logged("stopping before a peer has acknowledged all writes of this controller: some may be lost")
}

// handoverStall is how long the faults of servers may hold up the handover of a last replica.
const handoverStall = 7 * time.Second
