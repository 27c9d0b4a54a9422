package sim

import (
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/replica/policy"
	"github.com/attunekv/attune/test/simnet"
)

// bothLayouts runs a test at causal and eventual, with one shard and with several.
func bothLayouts(t *testing.T, s shape, test func(w *world)) {
	for name, shards := range map[string]int{"one shard": 0, "shards": 2} {
		s.shards = shards
		t.Run(name, func(t *testing.T) { everyLevel(t, gossipLevels, s, test) })
	}
}

// raceEach sends, for each key, some commands on one connection to n1, and at about that time a rival to n2.
func (w *world) raceEach(keys []string, rival history.Op, commands ...history.Op) {
	first, second := w.connect(w.n(1)), w.connect(w.n(2))
	send := func(c *history.Client, key string, op history.Op) {
		op.Key = key
		if out := c.Do(op, 0); out.Status == history.Unknown {
			w.t.Errorf("%v: %v", op, out)
		}
	}
	for _, key := range keys {
		var clients sync.WaitGroup
		clients.Go(func() {
			for _, op := range commands {
				send(first, key, op)
			}
		})
		time.Sleep(w.between(0, simnet.LocalDelay))
		send(second, key, rival)
		clients.Wait()
	}
	time.Sleep(history.CorrectionDelay + history.ReplicationDelay)
}

func TestSimCorrectionKeepsTheOrderOfAConnection(t *testing.T) {
	set, del := history.Op{Kind: history.Set, Value: "0"}, history.Op{Kind: history.Delete}
	touch := history.Op{Kind: history.Touch, TTL: 900}
	bothLayouts(t, shape{controllers: 3}, func(w *world) {
		for _, delay := range []time.Duration{simnet.LocalDelay, 5 * time.Millisecond} {
			w.net.SetQuality(delay, 0)
			counters := keys(fmt.Sprint("counter", int(delay), "-"), 100)
			pages := w.fill(w.n(1), fmt.Sprint("page", int(delay), "-"), 100, "7")
			locks := w.fill(w.n(1), fmt.Sprint("lock", int(delay), "-"), 100, "7")
			w.raceEach(counters, history.Op{Kind: history.Add, Value: "0"}, set, history.Op{Kind: history.Incr, Delta: 1})
			w.raceEach(pages, touch, set, history.Op{Kind: history.Replace, Value: "1"})
			w.raceEach(locks, touch, del, history.Op{Kind: history.Add, Value: "1"})
			for _, some := range [][]string{counters, pages, locks} {
				if err := w.have(some, "1"); err != nil {
					w.t.Error(err)
				}
			}
		}
	})
}

// evictAllBut makes one side of a partition evict the items that are not in use, and waits until the new ones have expired.
func (w *world) evictAllBut(inUse []string, side ...*machine) {
	c, page := w.connect(side[0]), strings.Repeat("p", 50_000)
	for i, key := range keys(side[0].name+"-page", 300) {
		if i%20 == 0 {
			for _, m := range side {
				w.doAll(m, history.Get, inUse, "")
			}
		}
		c.Do(history.Op{Kind: history.Set, Key: key, Value: page, TTL: 10}, 0)
		time.Sleep(10 * time.Millisecond)
	}
	time.Sleep(15 * time.Second)
}

// n3 is cut off, and evicts sessions that are in use at n1. No client deletes them.
func TestSimEvictionBeyondACutEndsNoSession(t *testing.T) {
	const touch, sheds = "touch KEY 900\r\n", "too many tombstones and no majority"
	small := func(c *controller.Config) { c.MemoryLimit, c.Eviction = 8<<20, policy.LRU }
	for name, meanwhile := range map[string]func(w *world){
		"with its tombstones": func(*world) {},
		"after shedding": func(w *world) {
			for batch := 0; w.journal.count(sheds) < max(w.shards, 1); batch++ {
				if batch == 400 {
					w.t.Fatal("n3 sheds no tombstones")
				}
				w.bury(w.n(3), fmt.Sprint(batch, "-"), 500)
				time.Sleep(time.Second / 2)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			bothLayouts(t, shape{controllers: 3, replaceAfter: time.Hour, tune: small}, func(w *world) {
				sessions := w.fill(w.n(1), "session", 50, "v")
				w.bury(w.n(1), "ended", 100)
				w.await("the horizon passes the sessions", func() error {
					if left := w.tombstones(w.n(3)); left > 0 {
						return fmt.Errorf("%d tombstones are left", left)
					}
					return nil
				})
				w.sayEach(w.n(1), sessions, touch, "TOUCHED\r\n")
				time.Sleep(history.ReplicationDelay)

				// After a first cut, n3 fetches newer evictions in a reconciliation, which does not show their causes.
				w.partition(w.n(3))
				w.evictAllBut(sessions, w.n(1), w.n(2))
				w.heal()
				w.awaitHealthy()
				w.awaitReplication()
				time.Sleep(settling)

				w.partition(w.n(3))
				time.Sleep(settling)
				w.evictAllBut(nil, w.n(3))
				if left := having(history.Hit, w.doAll(w.n(3), history.Get, sessions, "")); len(left) > len(sessions)/2 {
					w.t.Fatalf("n3 still has %d sessions", len(left))
				}
				meanwhile(w)
				time.Sleep(settling)
				w.sayEach(w.n(1), sessions, touch, "TOUCHED\r\n")
				w.heal()
				w.awaitHealthy()
				w.awaitReplication()
				time.Sleep(settling)
				w.must(w.have(sessions, "v"))
			})
		})
	}
}

// n3 issues a set again, which overwrites its shared record. Only seconds later comes the touch of n2 that needs the record.
func TestSimCorrectionRestoresASharedRecord(t *testing.T) {
	shared := coldTrio
	shared.sharers = 3
	bothLayouts(t, shared, func(w *world) {
		items := w.fill(w.n(1), "k", 20, "old")
		w.partition(w.n(3))
		time.Sleep(settling)
		w.fill(w.n(1), "k", len(items), "new")
		w.partition(w.n(2))
		time.Sleep(settling)
		w.sayEach(w.n(3), items, "touch KEY 900\r\n", "TOUCHED\r\n")
		w.sayEach(w.n(2), items, "touch KEY 900\r\n", "TOUCHED\r\n")
		w.heal()
		w.partition(w.n(2))
		time.Sleep(settling)
		w.heal()
		w.awaitHealthy()
		time.Sleep(settling)
		w.must(w.have(items, "new"))
	})
}

// n1 sets a key, n3 deletes it and falls silent, and the owner grants a lock before it has either write. The next
// command of n1 cannot wait for n3, but is no reason to issue the set again.
func TestSimCorrectionKeepsALockWhileItsDeleteIsLate(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3}, func(w *world) {
		const distance = 20 * time.Millisecond
		w.net.SetDistance(func(from, to netip.Addr) time.Duration {
			if from == w.n(1).ip && to == w.n(2).ip {
				return distance
			}
			return 0
		})
		locks := keys("lock", 60)
		w.doAll(w.n(1), history.Set, locks, "old")
		time.Sleep(3 * time.Millisecond)
		w.partition(w.n(3))
		w.doAll(w.n(3), history.Delete, locks, "")
		time.Sleep(3 * time.Millisecond)
		var clients sync.WaitGroup
		clients.Go(func() { w.doAll(w.n(2), history.Add, locks, "held") })
		time.Sleep(distance / 4)
		held := having(history.Hit, w.doAll(w.n(2), history.Get, locks, ""))
		time.Sleep(2 * distance)
		kinds := []history.Kind{history.Touch, history.Gat, history.CAS, history.Incr, history.Add}
		for i, key := range held {
			op := history.Op{Kind: kinds[i%len(kinds)], Key: key, Value: "1", Compare: 12345, TTL: 900}
			clients.Go(func() { w.do(w.n(1), op) })
		}
		time.Sleep(850 * time.Millisecond)
		w.heal()
		clients.Wait()
		if len(held) < len(kinds) {
			w.t.Fatalf("only %d adds have missed their set", len(held))
		}
		time.Sleep(settling)
		w.must(w.have(held, "held"))
	})
}

// The owner cannot know whether n3 has deleted the key after the set, and the next command cannot wait until it does.
func TestSimCorrectionKeepsTheOrderWhileAPeerHangs(t *testing.T) {
	for name, c := range map[string]struct {
		next history.Op
		want string
	}{
		"replace": {history.Op{Kind: history.Replace, Value: "30"}, "30"},
		"incr":    {history.Op{Kind: history.Incr, Delta: 1}, "11"},
		"touch":   {history.Op{Kind: history.Touch, TTL: 8}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, gossipLevels, shape{controllers: 3}, func(w *world) {
				w.net.SetQuality(20*time.Millisecond, 0)
				w.freeze(w.n(3))
				items := keys("k", 60)
				w.doAll(w.n(1), history.Set, items, "10")
				var clients sync.WaitGroup
				for _, key := range items {
					op := c.next
					op.Key = key
					clients.Go(func() { w.do(w.n(1), op) })
				}
				raced := having(history.Stored, w.doAll(w.n(2), history.Add, items, "20"))
				clients.Wait()
				if len(raced) == 0 {
					w.t.Fatal("no add has missed its set")
				}
				w.heal()
				time.Sleep(10 * time.Second)
				w.must(w.have(raced, c.want))
			})
		})
	}
}
