package sim

import (
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
)

// The leader of two replicas is killed while it promotes a third. The others have that change in their logs, and never
// learn from it whether the change was committed.
func TestSimLeaderOfTwoKilledWhileItPromotes(t *testing.T) {
	for name, learnerAhead := range map[string]bool{"equal logs": false, "the learner is ahead": true} {
		t.Run(name, func(t *testing.T) {
			s := shape{controllers: 4, shards: 2, replicas: 2, keyspaces: "k: shards=1"}
			everyLevel(t, orderedLevels, s, func(w *world) {
				kept := w.fill(w.n(1), "k:", 20, "v")
				holders := w.holdersOfLastShard()
				leader, follower := holders[0], holders[1]
				const filled = "all values received"
				before := w.journal.count(filled)
				w.tasks.Go(func() { _ = w.setKeyspace(w.n(1), "k:", "replicas=3") })
				for w.journal.count(filled) == before {
					time.Sleep(time.Millisecond)
				}
				w.cut(follower, leader)
				time.Sleep(210 * time.Millisecond) // a tick of the learner, and one of the leader
				if learnerAhead {
					w.cut(leader, follower)
					w.tasks.Go(func() { w.do(leader, history.Op{Kind: history.Set, Key: "k:late", Value: "v"}) })
					time.Sleep(10 * time.Millisecond)
				}
				atFollower := uncommitted(follower)
				atLearner := uncommitted(w.except(leader, follower)...)
				if atFollower != 1 || atLearner == 0 || (atLearner > atFollower) != learnerAhead {
					w.t.Fatalf("the moment is missed: the follower has %d uncommitted entries, and the learner %d", atFollower, atLearner)
				}
				w.kill(leader)
				w.heal()
				time.Sleep(15 * time.Second)
				w.fill(follower, "k:new", 1, "v")
				w.must(w.have(kept, "v"))
			})
		})
	}
}

// uncommitted counts the log entries at some machines that these do not know to be committed.
func uncommitted(at ...*machine) (entries uint64) {
	for _, m := range at {
		for _, group := range m.process.groups.list() {
			st := group.Status()
			entries += st.Last - st.Commit
		}
	}
	return entries
}

func (w *world) holdersOfLastShard() []*machine {
	p, err := w.placement(w.n(1))
	w.must(err)
	return w.holders(p.Shards[len(p.Shards)-1])
}

// The leader of two replicas is cut off just as it commits the removal of the other, and goes on alone. The other must
// not take its place, whether it has learned of the commit or not.
func TestSimLeaderOfTwoCutOffWhileItRemoves(t *testing.T) {
	const delay = 10 * time.Millisecond
	for name, wait := range map[string]time.Duration{"unnoticed": 0, "noticed": 2 * delay} {
		t.Run(name, func(t *testing.T) {
			s := shape{controllers: 3, shards: 2, replicas: 2, keyspaces: "k: shards=1", serversEach: 1, replaceAfter: shortReplace}
			everyLevel(t, orderedLevels, s, func(w *world) {
				kept := w.fill(w.n(1), "k:", 20, "v")
				holders := w.holdersOfLastShard()
				w.net.SetQuality(delay, 0)
				w.tasks.Go(func() { _ = w.setReplicas(w.n(1), 1) })
				for w.journal.lastRemoval(3, holders[1]).IsZero() {
					time.Sleep(time.Millisecond)
				}
				time.Sleep(wait)
				w.partition(holders[0])
				kept = append(kept, w.fill(holders[0], "k:alone", 5, "v")...)
				time.Sleep(5 * shortReplace)
				w.must(noKeys("missed", having(history.Miss, w.doAll(holders[1], history.Get, kept, ""))))
				w.heal()
				w.awaitHealthy()
				w.must(w.have(kept, "v"))
			})
		})
	}
}

// The survivor of two replicas applies an entry that is seconds old. Its clock must not go back to that entry.
func TestSimSurvivorKeepsTheTime(t *testing.T) {
	everyLevel(t, orderedLevels, shape{controllers: 3, shards: 2, replicas: 2, keyspaces: "k: shards=1"}, func(w *world) {
		holders := w.holdersOfLastShard()
		time.Sleep(15 * time.Second)
		items := w.stream(holders[0], "k:", 5, 10)
		expired := time.After(11 * time.Second)
		w.partition(holders[1])
		w.do(holders[0], history.Op{Kind: history.Set, Key: "k:uncommitted", Value: "v"})
		<-expired
		if missed := having(history.Miss, w.doAll(holders[0], history.Get, items, "")); len(missed) < len(items) {
			w.t.Errorf("only %v have expired", missed)
		}
	})
}

// The leader of three replicas is cut off before it gets the request of one to be removed. If the next leader granted
// that, the shard would have no quorum, and only one member with the last writes.
func TestSimReplicaStaysIfAnotherFailsWhileItLeaves(t *testing.T) {
	s := shape{controllers: 4, replicas: 3, keyspaces: `"" shards=1`}
	everyLevel(t, orderedLevels, s, func(w *world) {
		holders := w.holdersOfLastShard()
		w.must(w.setReplicas(w.n(1), 2))
		time.Sleep(600 * time.Millisecond)
		w.partition(holders[0])
		cut := time.Now()
		time.Sleep(4 * time.Second)
		if removed := w.journal.lastRemoval(1, holders[2]); !removed.IsZero() {
			w.t.Errorf("%v was removed %v after the leader was cut off", holders[2], removed.Sub(cut))
		}
		w.heal()
		w.awaitHealthy()
	})
}
