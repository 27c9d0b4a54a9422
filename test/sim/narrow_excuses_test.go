package sim

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/report/loss"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/policy"
)

// Each test here has what an excuse permits, and the nearest case that it does not.

// execute returns the event of a command, after time for its replication. The value of a set is its key.
func (s *story) execute(m *machine, kind history.Kind, key string) history.Event {
	e := history.Event{Node: m.name, Op: history.Op{Kind: kind, Key: key}, Call: s.load.now()}
	if kind == history.Set {
		e.Op.Value = key + ";"
	}
	e.Out = s.do(m, e.Op)
	e.Return = s.load.now()
	time.Sleep(100 * time.Millisecond)
	return e
}

// acceptsMiss reports whether the client of a set may miss its item at a time, given some other commands.
func (s *story) acceptsMiss(set history.Event, at int64, others ...history.Event) bool {
	miss := history.Event{Op: history.Op{Key: set.Op.Key}, Out: history.Outcome{Status: history.Miss}, Call: at, Return: at + 1}
	return s.accepts(history.Registers, append(others, set, miss)...)
}

func (s *story) accepts(workload history.Workload, h ...history.Event) bool {
	trial := history.Trial{Level: s.level.String(), Workload: workload, History: h}
	s.amend(&trial)
	return !slices.ContainsFunc(trial.Judge(), func(f history.Finding) bool { return f.Err != nil })
}

func (s *story) excuses(what string, excused bool) {
	s.t.Helper()
	if !excused {
		s.t.Error("not excused:", what)
	}
}

func (s *story) rejects(what string, excused bool) {
	s.t.Helper()
	if excused {
		s.t.Error("excused:", what)
	}
}

func TestSimExcuseOfAnEvictionOrAMiss(t *testing.T) {
	judgedTrio(t, func(s *story, n1 witness) {
		evicted := s.execute(s.n(1), history.Set, "evicted")
		missed := s.execute(s.n(1), history.Set, "missed")
		other := s.execute(s.n(1), history.Set, "other")
		s.split(s.n(1))
		n1.propose("evicted", replica.CacheFull)
		n1.evict("evicted")
		n1.Missed(n1.item("missed"))
		now := s.load.now()
		s.excuses("a miss after the eviction", s.acceptsMiss(evicted, now+10))
		s.rejects("a miss before it", s.acceptsMiss(evicted, now-10))
		s.excuses("a miss while the value is out of reach", s.acceptsMiss(missed, now))
		s.rejects("a miss after that", s.acceptsMiss(missed, now+10))
		s.rejects("a miss of another key", s.acceptsMiss(other, now))
		next := s.execute(s.n(1), history.Set, "evicted")
		s.rejects("a miss of the next version", s.acceptsMiss(next, s.load.now()))
	})
}

// The shards 1 and 2 have the keyspace "", and 3 has other:. The first gets the shards 4 to 6.
func TestSimExcuseOfAnEvictionDuringPieces(t *testing.T) {
	const capacity = 16 << 20
	for name, c := range map[string]struct {
		filled string
		full   []int // the shards that may evict
	}{
		"the full keyspace changes": {"", []int{1, 2, 4, 5, 6}},
		"another one changes":       {"other:", []int{3}},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := shape{level: linearizable, controllers: 2, shards: 2, keyspaces: "other: memory=50%"}
			p := plan{shape: cluster, memoryLimit: 64 << 20, capacity: capacity, inPieces: true}
			p.simulate(t, func(w *world) {
				w.pourAll(w.n(1), keys(c.filled+"k", capacity*7/8/len(largeFiller)))
				reached := w.atPiece(2, migrationCopied)
				w.beginDividing(3)
				w.awaitStep(reached)
				for _, h := range w.judge.replicasAt(w.n(1)) {
					if mayEvict := w.judge.nearlyFull(h); mayEvict != slices.Contains(c.full, h.number) {
						w.t.Errorf("an eviction in shard %d, with %d bytes, is excused: %v", h.number, h.bytes(), mayEvict)
					}
				}
			})
		})
	}
}

func TestSimExcuseOfASetWithoutRoom(t *testing.T) {
	judgedTrio(t, func(s *story, n1 witness) {
		s.judge.mu.Lock()
		s.judge.plan.policy = policy.None
		s.judge.mu.Unlock()
		stale := s.execute(s.n(1), history.Set, "k")
		failed := history.Event{Session: 1, Op: stale.Op, Out: history.Outcome{Value: outOfMemory}, Call: s.load.now(), Return: history.Forever}
		n1.evict("k")
		s.excuses("a miss of the stale value", s.acceptsMiss(stale, s.load.now(), failed))
		s.rejects("the same without a failed set", s.acceptsMiss(stale, s.load.now()))
		next := s.execute(s.n(1), history.Set, "k")
		s.rejects("a miss of the next value", s.acceptsMiss(next, s.load.now(), failed))

		s.split(s.n(3))
		s.execute(s.n(3), history.Set, "k")
		failed.Call = s.load.now()
		n1.evict("k")
		s.excuses("a miss of a value that is overwritten beyond a cut", s.acceptsMiss(next, s.load.now(), failed))
		s.rejects("that miss without a failed set", s.acceptsMiss(next, s.load.now()))
	})
}

func TestSimExcuseOfAnExpulsion(t *testing.T) {
	judgedTrio(t, func(s *story, _ witness) {
		replicated := s.execute(s.n(3), history.Set, "replicated")
		s.split(s.n(3))
		alone := s.execute(s.n(3), history.Set, "alone")
		elsewhere := s.execute(s.n(1), history.Delete, "alone")
		s.journal.noteExpulsion([]byte(`{"node": "n1", "name": "n3"}`))
		s.excuseEpisode()
		now := s.load.now()
		s.excuses("a write that only it has", s.mayLose(alone) && s.acceptsMiss(alone, now))
		s.rejects("the same before the expulsion", s.lostAt(alone) < now || s.acceptsMiss(alone, now-10))
		s.rejects("a write that its peers have", s.mayLose(replicated) || s.acceptsMiss(replicated, now))
		s.rejects("a delete at a peer", s.mayLose(elsewhere))
		s.excuses("a report of dropped items", s.mayHaveLost(alarm{Cause: loss.Expelled, at: time.Now()}))
		s.rejects("the same much later", s.mayHaveLost(alarm{Cause: loss.Expelled, at: time.Now().Add(agreeWithin + 1)}))
	})
}

func TestSimExcuseOfAKillWithDataDir(t *testing.T) {
	judged(t, shape{level: eventual, controllers: 3, durable: true}, func(s *story, _ witness) {
		n3 := s.witnessAt(s.n(3))
		s.execute(s.n(3), history.Set, "replicated")
		s.split(s.n(3))
		s.execute(s.n(3), history.Set, "open") // not recorded, and so not acknowledged
		acknowledged := s.execute(s.n(3), history.Set, "acknowledged")
		s.load.recorders[0].Add(acknowledged)
		open := s.execute(s.n(3), history.Get, "open")
		replicated := s.execute(s.n(3), history.Get, "replicated")
		for _, key := range []string{"replicated", "open", "acknowledged"} {
			n3.evict(key)
		}
		s.kill(s.n(3))
		void := func(key string) bool {
			return !slices.ContainsFunc(s.objections(), func(o objection) bool { return o.key == key })
		}
		s.excuses("a write that was only read", s.mayLose(open) && void("open"))
		s.rejects("one that a peer has", s.mayLose(replicated) || void("replicated"))
		s.rejects("an acknowledged one", s.mayLose(acknowledged) || void("acknowledged"))
	})
}

func TestSimExcuseOfExpiry(t *testing.T) {
	judgedTrio(t, func(s *story, _ witness) {
		const second = int64(time.Second)
		stored, hit, miss := history.Outcome{Status: history.Stored}, history.Outcome{Status: history.Hit, Value: "v;"}, history.Outcome{Status: history.Miss}
		accepts := func(out history.Outcome, at int64) bool {
			add := history.Event{Op: history.Op{Kind: history.Add, Key: "k", Value: "v;", TTL: 2}, Out: stored}
			return s.accepts(history.Expiring, add, history.Event{Op: history.Op{Key: "k"}, Out: out, Call: at, Return: at})
		}
		s.past = []window{{0, 10 * second}}
		s.rejects("late at eventual", accepts(hit, 4*second))
		s.rejects("early at eventual", accepts(miss, second/2))
		s.level = linearizable
		s.rejects("early at linearizable", accepts(miss, second/2))
		s.excuses("late without writes", accepts(hit, 4*second))
		s.rejects("late after the episode", accepts(hit, 14*second))
		for at := second / 4; at < 4*second; at += second / 4 {
			s.load.recorders[0].Add(history.Event{Op: history.Op{Kind: history.Set}, Out: stored, Call: at, Return: at})
		}
		s.rejects("late with a quorum", accepts(hit, 4*second))
	})
}

// The reader's controller has no replica. It writes to the shard until the item has expired, and can then reach only a holder
// that was cut off all along.
func TestSimExcuseOfExpiryAtAHolderThatIsCutOff(t *testing.T) {
	judged(t, shape{level: sequential, controllers: 4, shards: 2, replicas: 3}, func(s *story, _ witness) {
		const key, neighbour = "{a}expiring", "{a}other"
		add := history.Event{Op: history.Op{Kind: history.Add, Key: key, Value: "v;", TTL: 2}, Call: s.load.now()}
		add.Out = s.do(s.n(1), add.Op)
		add.Return = s.load.now()
		var holders []*machine
		for _, name := range s.judge.controllersOf(key, time.Now(), time.Now()) {
			holders = append(holders, s.named(name))
		}
		reader, cutOff := s.except(holders...)[0], holders[0]
		time.Sleep(100 * time.Millisecond) // for the replication

		s.split(cutOff)
		var writes history.History
		for range 20 {
			for _, m := range s.except(cutOff) {
				writes = append(writes, s.execute(m, history.Set, neighbour))
			}
		}
		unreachable := s.execute(reader, history.Get, key)
		unreachable.Out = history.Outcome{Status: history.Hit, Value: "v;"}
		s.heal()
		healed := s.load.now()
		s.split(cutOff, reader)
		var read history.Event
		s.await("an answer from the holder that was cut off", func() error {
			read = s.execute(reader, history.Get, key)
			if read.Out.Status != history.Miss {
				return errors.New(read.String())
			}
			return nil
		})
		read.Out = unreachable.Out // as from a holder whose clock a delayed entry has set back
		s.past = []window{{add.Return, s.load.now()}}

		s.excuses("a late hit that was forwarded", s.mayOutlive(add, read, writes))
		s.rejects("the same while that holder was out of reach", s.mayOutlive(add, unreachable, writes))
		unreachable.Return = healed + 1
		s.excuses("the same if the cut has ended during the read", s.mayOutlive(add, unreachable, writes))
		local := read
		local.Node = holders[1].name
		s.rejects("the same at a holder with a quorum", s.mayOutlive(add, local, writes))
		everywhere := slices.Clone(writes)
		for _, e := range writes {
			e.Node = cutOff.name
			everywhere = append(everywhere, e)
		}
		s.rejects("the same if all holders had a quorum", s.mayOutlive(add, read, everywhere))
		s.level = linearizable
		s.rejects("the same at linearizable", s.mayOutlive(add, read, writes))
	})
}

// After the downtime, the clock of the log is so far behind that each new item seems to have expired.
func TestSimExcuseOfAnItemAboutToExpire(t *testing.T) {
	judged(t, shape{level: linearizable, controllers: 3, durable: true}, func(s *story, _ witness) {
		s.kill(s.machines...)
		time.Sleep(time.Minute)
		s.start(s.machines...)
		s.awaitHealthy()
		n1 := s.witnessAt(s.n(1))
		for _, key := range []string{"early", "late"} {
			s.do(s.n(1), history.Op{Kind: history.Set, Key: key, Value: "v", TTL: 3})
		}
		time.Sleep(1500 * time.Millisecond)
		n1.evict("early")
		s.rejects("an eviction 1.5 s before the expiry", len(s.objections()) == 0)
		time.Sleep(time.Second)
		n1.evict("late")
		s.excuses("one 0.5 s before it", len(s.objections()) == 1)
	})
}

func TestSimExcuseOfAlarms(t *testing.T) {
	judged(t, shape{level: eventual, controllers: 3, serversEach: 1, durable: true, replaceAfter: shortReplace}, func(s *story, n1 witness) {
		due := func(cause loss.Cause, line string, after time.Duration) bool {
			return s.mayHaveLost(alarm{cause, time.Now().Add(after), line})
		}
		s.execute(s.n(1), history.Set, "k")
		s.split(s.n(3))
		s.rejects("disk, without a kill", due(loss.Disk, "", 0))
		s.kill(s.n(3))
		s.excuses("disk", due(loss.Disk, "", 0))
		s.excuses("expelled", due(loss.Expelled, "\texpelled ", leastAbsence))
		s.rejects("expelled too soon", due(loss.Expelled, "\texpelled ", leastAbsence-1))
		s.excuses("unreplicated", due(loss.Unreplicated, "", 0))
		s.rejects("unreplicated, for a peer with data-dir", due(loss.Unreplicated, "gone without a handover", 0))
		s.rejects("replicas, without shards", due(loss.Replicas, "", shortReplace))
		s.divided = true
		s.excuses("replicas", due(loss.Replicas, "", shortReplace))
		s.rejects("replicas too soon", due(loss.Replicas, "", shortReplace-1))
		s.allServers[0].Flush()
		s.rejects("backend, without an eviction", due(loss.Backend, "", 0))
		n1.propose("k", replica.LostEverywhere)
		s.excuses("backend", due(loss.Backend, "", 0))
	})
}

func TestSimExcuseOfAStopNeedsItsReport(t *testing.T) {
	for name, cutOff := range map[string]time.Duration{"connected": 0, "just cut off": time.Millisecond, "long cut off": 15 * time.Second} {
		t.Run(name, func(t *testing.T) {
			judgedTrio(t, func(s *story, _ witness) {
				s.disturbed = true
				loses := cutOff > 0
				if loses {
					s.split(s.n(3))
					time.Sleep(cutOff)
				}
				set := s.execute(s.n(3), history.Set, "k")
				s.stopInOrder(s.n(3))
				s.excuseEpisode()
				if (len(s.risks) > 0) != loses || s.mayLose(set) != loses {
					s.t.Errorf("%d risks, and the set is excused: %v", len(s.risks), s.mayLose(set))
				}
			})
		})
	}
}

func TestSimExcuseOfAMissSkipsOnlyItsBurst(t *testing.T) {
	judgedTrio(t, func(s *story, _ witness) {
		touch := s.execute(s.n(1), history.Touch, "missed")
		s.judge.mu.Lock()
		s.judge.misses["missed"] = []time.Time{s.load.recorders[0].Time(touch.Call)}
		s.judge.mu.Unlock()
		trial := history.Trial{Level: "eventual", Workload: history.Bursts, History: history.History{touch}}
		s.amend(&trial)
		for key, want := range map[string]bool{"missed": false, "other": true} {
			if checked := trial.Rules.Connected(key, touch.Call, touch.Return); checked != want {
				s.t.Errorf("the order of %q is checked: %v", key, checked)
			}
		}
	})
}

func TestSimExcuseOfAnUnknownWriteEndsWithItsEpisode(t *testing.T) {
	s := story{past: []window{{10, 20}, {40, 50}}}
	for call, read := range map[int64]int64{15: 20, 21: 21} {
		if got, want := s.doneBy(history.Event{Call: call}), read+int64(lateAfter); got != want {
			t.Errorf("a write of time %d is done by %d, want %d", call, got, want)
		}
	}
}

// n3 is shut down, and restarts where it reaches n2, but not n1.
func TestSimExcuseOfAnUnnoticedReturn(t *testing.T) {
	judgedInBothStorages(t, func(s *story, _ witness) {
		n1, n2, n3 := s.n(1), s.n(2), s.n(3)
		before := s.load.now()
		time.Sleep(time.Second)
		s.stopInOrder(n3)
		s.separate(n3, n1)
		time.Sleep(time.Second)
		after := s.load.now()
		s.start(n3)
		time.Sleep(time.Second)
		s.awaitHealthy()
		s.noteUnnoticedReturns()
		met := s.unnoticed[0].to
		if met <= after || met > s.load.now() {
			s.t.Errorf("the excuse ends %v after the restart", time.Duration(met-after))
		}

		set := func(m *machine, at int64) history.Event {
			op, out := history.Op{Kind: history.Set, Key: "k", Value: "v;"}, history.Outcome{Status: history.Stored, Version: 1}
			return history.Event{Node: m.name, Op: op, Out: out, Call: at, Return: at + 1}
		}
		missed := func(m *machine, at int64, known ...history.Event) bool {
			op := history.Op{Key: "k", Read: history.ReadOptions{Level: "linearizable"}}
			read := history.Event{Session: 1, Node: m.name, Op: op, Out: history.Outcome{Status: history.Miss}, Call: at, Return: at + 1}
			return s.accepts(history.MixedLevels(), append(known, read)...)
		}
		s.excuses("n1 misses a write at n3", missed(n1, met-10, set(n3, after)))
		s.rejects("the same once they have met", missed(n1, met+10, set(n3, after)))
		s.rejects("a write from before the stop", missed(n1, met-10, set(n3, before)))
		s.rejects("a write at n2", missed(n1, met-10, set(n2, after)))
		s.rejects("a read at n2, which was not cut off", missed(n2, met-10, set(n3, after)))
		s.rejects("a read at n3 itself", missed(n3, met-10, set(n3, after)))
		hit := history.Outcome{Status: history.Hit, Value: "v;", Version: 1}
		seen := history.Event{Session: 2, Node: n2.name, Op: history.Op{Key: "k"}, Out: hit, Call: after + 10, Return: after + 11}
		s.rejects("a write that was also seen at n2", missed(n1, met-10, set(n3, after), seen))
	})
}

func TestSimExcuseOfAnUnnoticedReturnNeedsARunBehindACut(t *testing.T) {
	for name, play := range map[string]func(s *story, n3 *machine){
		"a cut after the meeting": func(s *story, n3 *machine) {
			s.stopInOrder(n3)
			s.start(n3)
			s.awaitHealthy()
			time.Sleep(settling)
			s.split(n3)
			time.Sleep(settling)
			s.heal()
		},
		"a cut before the stop": func(s *story, n3 *machine) {
			s.split(n3)
			time.Sleep(300 * time.Millisecond)
			s.heal()
			time.Sleep(settling)
			s.stopInOrder(n3)
			s.start(n3)
		},
		"a cut that ends before the restart": func(s *story, n3 *machine) {
			s.stopInOrder(n3)
			s.split(n3)
			time.Sleep(settling)
			s.heal()
			s.start(n3)
		},
		"a kill in place of the stop": func(s *story, n3 *machine) {
			s.kill(n3)
			s.split(n3)
			s.start(n3)
			time.Sleep(settling)
			s.heal()
		},
		"a pause that the stop ends": func(s *story, n3 *machine) {
			s.pause(n3)
			s.stopInOrder(n3)
			s.start(n3)
		},
	} {
		t.Run(name, func(t *testing.T) {
			judgedInBothStorages(t, func(s *story, _ witness) {
				play(s, s.n(3))
				s.awaitHealthy()
				s.noteUnnoticedReturns()
				s.rejects("reads at the peers", len(s.unnoticed) > 0)
			})
		})
	}
}

func TestSimExcuseOfTwoOwners(t *testing.T) {
	judgedTrio(t, func(s *story, _ witness) {
		s.noteEndOfFaults()
		settled := s.load.now() + int64(4*time.Second)
		accepted := func(at int64, final string, commands ...history.Event) bool {
			for i := range commands {
				commands[i].Session, commands[i].Call, commands[i].Return = i, at, at+1
			}
			trial := history.Trial{Level: "eventual", Workload: history.Bursts, History: commands}
			s.amend(&trial)
			survey := history.Survey{Nodes: map[string]map[string]history.Outcome{"n1": {"k": {Status: history.Hit, Value: final}}}}
			return errors.Join(history.SomeOrder(commands, survey, trial.Rules), history.NotRevived(commands, survey, trial.Rules)) == nil
		}
		command := func(kind history.Kind, value string, status history.Status) history.Event {
			return history.Event{Op: history.Op{Kind: kind, Key: "k", Value: value}, Out: history.Outcome{Status: status}}
		}
		set, appended := command(history.Set, "a;", history.Stored), command(history.Append, "b;", history.Stored)
		deleted, touched := command(history.Delete, "", history.Deleted), command(history.Touch, "", history.Touched)
		s.excuses("a burst without an order", accepted(settled-10, "b;", set, appended))
		s.rejects("the same after four seconds", accepted(settled+10, "b;", set, appended))
		s.rejects("a revived item", accepted(settled-10, "a;", deleted, touched))
		for _, workload := range []history.Workload{history.Registers, history.Counters, history.Invalidations} {
			trial := history.Trial{Level: "eventual", Workload: workload}
			s.amend(&trial)
			s.rejects("the workload "+workload.Name, !trial.Rules.Connected("k", settled-10, settled))
		}
	})
}

// The clock of the log jumps ahead of the ledger, as it does after a write that has waited for a quorum.
func TestSimExcuseOfAnItemThatHasExpiredInItsLog(t *testing.T) {
	judged(t, shape{level: linearizable, controllers: 3}, func(s *story, n1 witness) {
		s.do(s.n(1), history.Op{Kind: history.Set, Key: "k", Value: "v", TTL: 7})
		time.Sleep(100 * time.Millisecond)
		synctest.Wait()
		hash, _ := n1.item("k")
		expires := n1.replica.Peek(attune.Key{Hash: hash}, false).Expires
		objectsAt := func(clock int64) bool {
			hash, version := n1.item("k")
			defer n1.replica.Index.SetTime(n1.expiryClock())
			n1.replica.Index.SetTime(clock)
			before := len(s.objections())
			n1.Evicting(hash, version, replica.CacheFull)
			return len(s.objections()) > before
		}
		s.excuses("the eviction of an expired item", !objectsAt(expires))
		s.rejects("one a millisecond before the expiry", !objectsAt(expires-1))
	})
}
