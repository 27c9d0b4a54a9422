package sim

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/replica/policy"
	"github.com/attunekv/attune/test/simcache"
)

const (
	// A server of serverMemory bytes is to hold serverItems items of fillerValue: a quarter of it stays free.
	serverMemory = 2 << 20
	serverItems  = 345
)

// trio is three controllers with a small server each. A hot cache would hide the losses of the servers.
func trio() shape {
	return shape{controllers: 3, serversEach: 1, server: simcache.Options{Memory: serverMemory}, tune: func(c *controller.Config) { c.HotCache = 0 }}
}

// everyLayout runs a test at all levels, with one shard and with several.
func everyLayout(t *testing.T, s shape, test func(w *world)) {
	t.Run("one shard", func(t *testing.T) { everyLevel(t, allLevels, s, test) })
	s.shards = 2
	t.Run("shards", func(t *testing.T) { everyLevel(t, allLevels, s, test) })
}

// twoLayouts is everyLayout at a quarter of the cost. It has both engines, and ATTUNE_SIM_FIRST chooses the layouts.
func twoLayouts(t *testing.T, s shape, test func(w *world)) {
	first := setting(t, "ATTUNE_SIM_FIRST", 0) % 4
	t.Run("one shard", func(t *testing.T) { everyLevel(t, allLevels[first:][:1], s, test) })
	s.shards = 2
	t.Run("shards", func(t *testing.T) { everyLevel(t, allLevels[3-first:][:1], s, test) })
}

// stream stores fillerValue under n keys with a prefix, at about 500 a second. The TTL is in seconds.
func (w *world) stream(m *machine, prefix string, n, ttl int) []string {
	w.t.Helper()
	all, c := keys(prefix, n), w.pipeline(m)
	defer c.Close()
	for chunk := range slices.Chunk(all, 10) {
		var sets strings.Builder
		for _, key := range chunk {
			fmt.Fprintf(&sets, "set %s 0 %d %d\r\n%s\r\n", key, ttl, len(fillerValue), fillerValue)
		}
		w.must(c.ask(sets.String(), strings.Repeat("STORED\r\n", len(chunk))))
		time.Sleep(20 * time.Millisecond)
	}
	return all
}

// overfill writes more than a server holds, and returns which of these items are in the index afterwards.
func (w *world) overfill() (kept, evicted []string) {
	w.t.Helper()
	w.must(history.DeleteAll(w.target(w.n(1)), probeKeys))
	all := w.stream(w.n(1), "item", 550, 0)
	time.Sleep(2 * time.Second)
	kept, evicted = w.indexed(w.n(1), all)
	if len(kept) < serverItems*9/10 || len(kept) > serverItems {
		w.t.Fatalf("%d items are kept, want nearly %d", len(kept), serverItems)
	}
	return kept, evicted
}

// indexed divides keys by whether a controller has an item. It reads no value, so it repairs nothing.
func (w *world) indexed(m *machine, keys []string) (present, absent []string) {
	absent = w.topClients([]*machine{m})[0].each("mg %s u", keys)
	return slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return slices.Contains(absent, key) }), absent
}

// figure returns a number of the command stats.
func (w *world) figure(m *machine, name string) int {
	w.t.Helper()
	n, err := strconv.Atoi(w.statsOf(m, "stats")[name])
	w.must(err)
	return n
}

// records returns the number of items in the servers of a machine.
func (m *machine) records() (n int) {
	for _, s := range m.servers {
		n += s.Stats().Items
	}
	return n
}

// allHold returns an error unless the index and the servers of each running controller have n items.
func (w *world) allHold(n int) error {
	for _, m := range w.running() {
		if items := w.figure(m, "curr_items"); items != n || m.records() != n {
			return fmt.Errorf("%v has %d items and %d records, want %d", m, items, m.records(), n)
		}
	}
	return nil
}

// serverTotals adds up some counters of all servers.
func (w *world) serverTotals() (sum simcache.Stats) {
	for _, s := range w.allServers {
		st := s.Stats()
		sum.Evictions += st.Evictions
		sum.Gets += st.Gets
		sum.ValueBytes += st.ValueBytes
	}
	return sum
}

func (w *world) serversEvictedNothing() {
	w.t.Helper()
	if n := w.serverTotals().Evictions; n > 0 {
		w.t.Errorf("the servers have evicted %d items", n)
	}
}

// agreeOnAbsence checks that all commands treat keys as absent, and that none needs a value from a server or a peer.
func (w *world) agreeOnAbsence(m *machine, keys []string) {
	w.t.Helper()
	gets, asked, began := w.serverTotals().Gets, w.stat(m, "store_asked_others"), time.Now()
	w.say(m, "get "+strings.Join(keys, " ")+"\r\n", "END\r\n")
	if took := time.Since(began); took > 10*time.Millisecond {
		w.t.Errorf("a get of %d absent keys took %v", len(keys), took)
	}
	for _, key := range keys {
		const commands = "mg K\r\ntouch K 0\r\ngat 0 K\r\nincr K 1\r\nappend K 0 0 1\r\nv\r\nreplace K 0 0 1\r\nv\r\ncas K 0 0 1 1\r\nv\r\n"
		w.say(m, strings.ReplaceAll(commands, "K", key), "EN\r\nNOT_FOUND\r\nEND\r\nNOT_FOUND\r\nNOT_STORED\r\nNOT_STORED\r\nNOT_FOUND\r\n")
		w.say(m, "add "+key+" 0 0 1\r\nv\r\n", "STORED\r\n")
	}
	gets, asked = w.serverTotals().Gets-gets, w.stat(m, "store_asked_others")-asked
	if gets != 0 || asked != 0 {
		w.t.Errorf("absent keys caused %d gets at servers, and %d requests to peers", gets, asked)
	}
}

func TestSimServersEvictedKeysAreAbsent(t *testing.T) {
	everyLayout(t, trio(), func(w *world) {
		kept, evicted := w.overfill()
		w.must(w.allHold(len(kept)))
		w.serversEvictedNothing()
		for _, m := range w.machines {
			if n := w.figure(m, "evictions"); n != len(evicted) {
				w.t.Errorf("%v counts %d evictions, want %d", m, n, len(evicted))
			}
		}
		w.agreeOnAbsence(w.n(2), evicted[:10])
		w.n(3).servers[0].SetLag(100 * time.Millisecond)
		w.agreeOnAbsence(w.n(1), evicted[10:20])
		w.n(3).servers[0].Kill()
		w.agreeOnAbsence(w.n(2), evicted[20:30])
	})
}

func TestSimServersSendValuesOnlyOnDemand(t *testing.T) {
	everyLayout(t, trio(), func(w *world) {
		w.overfill()
		before := w.serverTotals().ValueBytes
		time.Sleep(35 * time.Second)
		w.top(w.n(1), "")
		w.awaitFilled()
		if sent := w.serverTotals().ValueBytes - before; sent > 0 {
			w.t.Errorf("the servers have sent %d bytes of values without a client", sent)
		}
	})
}

// The sessions are read at n1 only, so the servers of its peers never see that they are in use.
func TestSimServersKeepSessionsInUse(t *testing.T) {
	everyLayout(t, trio(), func(w *world) {
		s := &sessions{w: w, keys: w.stream(w.n(1), "session", 30, 0), readers: w.machines[:1]}
		flood := func(rounds int) {
			for range rounds {
				s.read()
				s.written += len(w.stream(w.n(2), fmt.Sprint("filler", s.written, "-"), 60, 0))
				time.Sleep(200 * time.Millisecond)
			}
		}
		flood(9)
		w.restart(w.n(1))
		w.awaitHealthy()
		flood(1)
		for _, m := range w.machines { // each server is a sidecar now
			w.must(w.stop(m))
			m.servers[0].Restart()
			w.start(m)
			w.awaitHealthy()
			w.awaitFilled()
			flood(1)
		}
		w.must(w.have(s.keys, fillerValue))
		w.serversEvictedNothing()
	})
}

func TestSimServersSnapshotIsComplete(t *testing.T) {
	everyLayout(t, trio(), func(w *world) {
		kept, _ := w.overfill()
		saved, err := w.save(w.n(2))
		w.must(err)
		if !slices.Equal(slices.Sorted(maps.Keys(saved)), slices.Sorted(slices.Values(kept))) {
			w.t.Errorf("the snapshot has %d items, and not the %d that are cached", len(saved), len(kept))
		}
		w.n(2).servers[0].SetLag(20 * time.Millisecond) // so items are evicted before they are saved
		done := make(chan struct{})
		w.tasks.Go(func() {
			defer close(done)
			time.Sleep(50 * time.Millisecond)
			saved, err = w.save(w.n(2))
		})
		w.stream(w.n(1), "later", 150, 0)
		<-done
		if err != nil || len(saved) < serverItems*9/10 {
			w.t.Errorf("a snapshot under writes has %d items: %v", len(saved), err)
		}
	})
}

func TestSimServersKeyspaceWithoutEviction(t *testing.T) {
	s := trio()
	s.keyspaces = "sess: eviction=none" // the sessions need more than its share of a tenth
	everyLayout(t, s, func(w *world) {
		sessions := w.stream(w.n(1), "sess:", 60, 0)
		w.stream(w.n(2), "other", 500, 0)
		w.must(w.have(sessions, fillerValue))
		w.serversEvictedNothing()
	})
}

// With fewer replicas each shard gets more of the servers. It must leave room for the records of the shards that have gone.
func TestSimServersWithoutEvictionAwaitTheSweep(t *testing.T) {
	s := trio()
	s.shards, s.tune = 3, func(c *controller.Config) { c.HotCache, c.Eviction = 0, policy.None }
	everyLevel(t, outerLevels, s, func(w *world) {
		kept := w.stream(w.n(1), "kept", serverItems*2/3, 0)
		w.must(w.setReplicas(w.n(1), 1))
		stored := w.pour(w.n(1), keys("more", 20*serverItems), fillerValue, 10, 10*time.Millisecond)
		w.serversEvictedNothing()
		w.must(w.have(kept, fillerValue))
		if stored < 2*serverItems {
			w.t.Errorf("the servers have taken only %d more items", stored)
		}
	})
}

// The items that have not expired would always fit.
func TestSimServersExpiredItemsGoFirst(t *testing.T) {
	everyLayout(t, trio(), func(w *world) {
		lasting := w.stream(w.n(1), "lasting", 120, 0)
		for round := range 5 {
			w.stream(w.n(2), fmt.Sprint("brief", round, "-"), 100, 1)
			time.Sleep(time.Second)
		}
		w.must(w.have(lasting, fillerValue))
		w.serversEvictedNothing()
	})
}

// The controller with the small server takes no writes. If there is one shard with a leader, it is a follower.
func TestSimServersSmallestSetsTheSize(t *testing.T) {
	s := trio()
	s.server.Memory *= 4
	everyLayout(t, s, func(w *world) {
		small := w.n(3)
		if !w.gossips() && !w.sharded() {
			small = w.bystander(w.n(1), w.leader(w.machines...))
		}
		w.setServers(small, w.newServer(trio().server))
		w.awaitFilled()
		kept, _ := w.overfill()
		w.must(w.allHold(len(kept)))
		w.serversEvictedNothing()
		w.awaitProblems(fmt.Sprintf("the backend of %v evicts while that of a peer is mostly empty", small))
	})
}
