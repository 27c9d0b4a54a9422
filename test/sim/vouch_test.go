package sim

import (
	"bytes"
	"net/netip"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/report/loss"
	"github.com/attunekv/attune/lab/history"
)

// A follower whose frames are slow to reach the leader is ahead of it after each of its writes. Meanwhile the third member is
// replaced, and the servers of the other two lose their values in turn. No value is ever missing everywhere.
func TestSimFollowerAheadOfItsLeaderCausesNoLoss(t *testing.T) {
	everyLevel(t, orderedLevels, coldTrio, func(w *world) {
		leader := w.leader(w.machines...)
		writer, third := w.except(leader)[0], w.except(leader)[1]
		items := w.fill(writer, "k", 20, "first")
		w.net.SetDistance(func(from, to netip.Addr) time.Duration {
			if from == writer.ip && to == leader.ip {
				return 4 * time.Millisecond
			}
			return 0
		})
		write := func(value string) {
			for _, key := range items {
				if out := w.do(writer, history.Op{Kind: history.Set, Key: key, Value: value}); out.Status != history.Stored {
					w.t.Fatalf("a set has %v", out)
				}
			}
		}
		w.kill(third)
		loseValues(third)
		w.start(third)
		w.await("the third member is ready", func() error {
			write("during the copy")
			return w.ready(third)
		})
		for _, m := range []*machine{writer, leader} {
			write(m.name)
			loseValues(m)
			w.must(w.have(items, m.name))
		}
		w.awaitFilled()
		if reports := w.lossReports(loss.Backend); reports > 0 {
			w.t.Errorf("data_loss is logged %d times", reports)
		}
	})
}

// A follower loses a value that it has committed, and that no other member has applied yet. Its read needs no barrier, which would take
// the held acknowledgement along. So the leader gets the question for the value while it is behind, and must not deny that it has it.
func TestSimLeaderThatIsBehindDeniesNoValue(t *testing.T) {
	everyLevel(t, orderedLevels[:1], coldTrio, func(w *world) {
		leader := w.leader(w.machines...)
		writer, third := w.except(leader)[0], w.except(leader)[1]
		items := w.fill(writer, "k", 10, "first")
		w.net.SetDistance(func(from, to netip.Addr) time.Duration {
			if from == leader.ip && to == third.ip {
				return 60 * time.Millisecond
			}
			return 0
		})
		for _, key := range items {
			time.Sleep(w.between(300*time.Millisecond, 400*time.Millisecond)) // a tick would send the acknowledgement, too
			w.do(writer, history.Op{Kind: history.Set, Key: key, Value: "second"})
			for end := time.Now().Add(patience); !bytes.HasSuffix(writer.servers[0].Value(key), []byte("second")); {
				if time.Now().After(end) {
					w.t.Fatalf("the server does not get %s", key)
				}
				time.Sleep(time.Millisecond)
			}
			time.Sleep(time.Millisecond) // until the follower knows that, and has dropped the value from its queue
			loseValues(writer)
			out := w.do(writer, history.Op{Kind: history.Get, Key: key, Read: history.ReadOptions{Level: "eventual"}})
			if out.Status != history.Hit || out.Value != "second" {
				w.t.Errorf("the get of %s has %v", key, out)
			}
		}
		if reports := w.lossReports(loss.Backend); reports > 0 {
			w.t.Errorf("data_loss is logged %d times", reports)
		}
	})
}

// While all members sync a write, reads do not wait for their disks.
func TestSimBarrierDoesNotWaitForTheDisk(t *testing.T) {
	everyLevel(t, orderedLevels[:1], shape{controllers: 3, durable: true}, func(w *world) {
		const syncTime = 60 * time.Millisecond
		leader := w.leader(w.machines...)
		items := w.fill(leader, "k", 1, "v")
		time.Sleep(time.Second)
		for _, m := range w.machines {
			m.disk.delay.Store(int64(syncTime))
		}
		for _, m := range w.machines {
			w.tasks.Go(func() { w.do(leader, history.Op{Kind: history.Set, Key: "other", Value: "v"}) })
			time.Sleep(syncTime / 6)
			w.readsWithin(syncTime/3, m, items, history.Hit)
			time.Sleep(time.Second)
		}
	})
}

// Under steady writes, each append brings a follower the commit of the entry before it. Reads must see that entry, and need not
// wait for the sync of the new one.
func TestSimReadsAwaitNoSyncOfLaterWrites(t *testing.T) {
	everyLevel(t, orderedLevels[:1], shape{controllers: 3, durable: true}, func(w *world) {
		const syncTime = 60 * time.Millisecond
		leader := w.leader(w.machines...)
		items := w.fill(leader, "k", 1, "v")
		for _, m := range w.machines {
			m.disk.delay.Store(int64(syncTime))
		}
		end := time.Now().Add(2 * time.Second)
		w.tasks.Go(func() {
			c, err := history.Dial(w.target(leader), false, clientTimeout)
			if err != nil {
				w.t.Error(err)
				return
			}
			defer c.Close()
			for time.Now().Before(end) {
				if out := c.Do(history.Op{Kind: history.Set, Key: "other", Value: "v"}, 0); out.Status != history.Stored {
					w.t.Errorf("the set has %v", out)
				}
			}
		})
		for i := 0; time.Now().Before(end); i++ {
			w.readsWithin(syncTime/3, w.machines[i%len(w.machines)], items, history.Hit)
			time.Sleep(syncTime / 2)
		}
		time.Sleep(time.Second)
	})
}
