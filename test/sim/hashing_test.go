package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/servers/clienthash"
	"github.com/attunekv/attune/lab/history"
)

// hashing returns a hash over the addresses of some machines.
func (w *world) hashing(hash string, machines ...*machine) *clienthash.Hashing {
	var addrs []string
	for _, m := range machines {
		addrs = append(addrs, m.addr(clientPort))
	}
	h, err := clienthash.Parse(clienthash.Scheme + strings.Join(addrs, ",") + "?hash=" + hash)
	w.must(err)
	return h
}

// serving returns the machine with an address for clients, or nil.
func (w *world) serving(addr string) *machine {
	for _, m := range w.machines {
		if m.addr(clientPort) == addr {
			return m
		}
	}
	return nil
}

// setHashing changes the client-hashing of the keyspace "", once no shard moves. h may be nil.
func (w *world) setHashing(h *clienthash.Hashing) {
	w.t.Helper()
	w.await("client-hashing is changed", func() error { return w.setKeyspace(w.n(1), "", "client-hashing="+h.String()) })
}

// awaitHomes waits until each shard whose server runs has its first replica there, which leads if any does.
func (w *world) awaitHomes() {
	w.t.Helper()
	w.await("the shards are at home", func() error {
		p, err := w.placement(w.running()[0])
		if err != nil {
			return w.health() // it may have one shard
		}
		for _, sh := range p.Shards {
			home := w.serving(sh.Server)
			if home == nil || home.process == nil {
				continue
			}
			space := p.Keyspaces.All[slices.IndexFunc(p.Keyspaces.All, func(k status.Keyspace) bool { return k.Prefix == sh.Keyspace })]
			leads := sh.Leader == home.name || space.Level == causal.String() || space.Level == eventual.String()
			if sh.Home != home.name || sh.Replicas[0].Controller != home.name || !leads {
				return fmt.Errorf("the home is %v: %+v", home, sh)
			}
		}
		return w.health()
	})
}

// hashed executes a command for each key where a client with that hashing sends it, and checks the status.
func (w *world) hashed(h *clienthash.Hashing, kind history.Kind, keys []string, want history.Status) {
	w.t.Helper()
	for _, key := range keys {
		m := w.serving(h.Servers[h.Pick([]byte(key))].Addr)
		time.Sleep(3 * time.Millisecond) // so that each key is sampled
		if out := w.do(m, history.Op{Kind: kind, Key: key, Value: "v"}); out.Status != want {
			w.t.Fatalf("%v %s at %v: %v", kind, key, m, out)
		}
	}
}

// total is metric over all running controllers.
func (w *world) total(name, label string) (sum int) {
	for _, m := range w.running() {
		sum += w.metric(m, name, label)
	}
	return sum
}

// hopsOf returns how many of the commands of clients take a hop, to a holder or from there to a leader or an owner. They
// add and get new keys.
func (w *world) hopsOf(h *clienthash.Hashing, prefix string) int {
	w.t.Helper()
	count := func() int {
		time.Sleep(time.Second) // engines publish their figures from time to time
		return w.total("attune_forwarded_commands_total", "") + w.total("attune_forwarded_total", "") + w.total("attune_gossip_forwarded_total", "sent")
	}
	const n = 60
	before, commands := count(), w.total("attune_routed_commands_total", "")
	w.hashed(h, history.Add, keys(prefix, n), history.Stored)
	w.hashed(h, history.Get, keys(prefix, n), history.Hit)
	if counted := w.total("attune_routed_commands_total", "") - commands; counted != 2*n {
		w.t.Errorf("%v commands are counted, want %d", counted, 2*n)
	}
	return count() - before
}

func (w *world) noHops(h *clienthash.Hashing, prefix string) {
	w.t.Helper()
	if hops := w.hopsOf(h, prefix); hops > 0 {
		w.t.Errorf("%v commands of clients with %v took a hop", hops, h)
	}
}

// A controller fails, and clients hash over the others. They miss nothing, also once it is replaced. When it is back, it
// gets its shards back.
func TestSimHomeFailsAndReturns(t *testing.T) {
	bothStorages(t, outerLevels, shape{controllers: 4, replicas: 2, hash: "ketama", replaceAfter: 8 * time.Second}, func(w *world) {
		all := w.hashing(w.hash, w.machines...)
		if moves := w.journal.count("copying a shard"); moves > 0 {
			w.t.Errorf("%d replicas were not placed well at first", moves)
		}
		w.awaitHomes()
		w.noHops(all, "first")
		time.Sleep(history.ReplicationDelay)
		w.kill(w.n(2))
		w.awaitHealthy()
		w.hashed(w.hashing(w.hash, w.running()...), history.Get, keys("first", 60), history.Hit)
		w.start(w.n(2))
		w.awaitHomes()
		w.hashed(all, history.Get, keys("first", 60), history.Hit)
		w.noHops(all, "second")
	})
}

// While a home restarts in order, the owner of its keys changes twice, and no increment is lost.
func TestSimHomeRestarts(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3, replicas: 2, hash: "modula", durable: true}, func(w *world) {
		l := w.startLoad(w.except(w.n(2)), 20*time.Millisecond, history.Counters)
		l.stableOwners = true
		time.Sleep(time.Second)
		w.restart(w.n(2))
		w.awaitHomes()
		l.finish()
		w.noHops(w.hashing(w.hash, w.machines...), "k")
	})
}

// The list is set, grows, and is removed while clients work. A wrong one costs hops, and the cluster names the right one.
func TestSimClientHashingChanges(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, shards: 2, replicas: 2, replaceAfter: shortReplace}, func(w *world) {
		kept := w.fill(w.n(1), "kept", 40, "v")
		l := w.startLoad(w.machines, 200*time.Millisecond, history.Counters, history.UniqueSets)
		w.setHashing(w.hashing("dalli", w.machines...))
		w.start(w.addMachine())
		w.awaitHealthy()
		grown := w.hashing("dalli", w.machines...)
		w.setHashing(grown)
		w.awaitHomes()
		w.noFailures(l.finish())
		w.noHops(grown, "grown")

		others := w.hashing("gomemcache", w.n(3), w.n(1), w.n(4), w.n(2))
		if w.hopsOf(others, "wrong") == 0 {
			w.t.Error("no command of clients with another hash took a hop")
		}
		for _, h := range []*clienthash.Hashing{others, grown} {
			w.hashed(h, history.Get, keys("absent", 6*256), history.Miss) // so many replace the samples
			var p status.Placement
			w.must(w.get(w.n(2), "/shards?fit=1", &p))
			if p.Fit.Hashing != h.String() || p.Fit.Share != 1 || strings.Contains(p.Fit.Summary, "does not follow") != (h == others) {
				w.t.Errorf("clients have %v, and the fit is %+v", h, p.Fit)
			}
		}

		w.setHashing(nil)
		if p, err := w.placement(w.n(1)); err != nil || len(p.Shards) != 2 || p.Shards[0].Home != "" {
			w.t.Errorf("without client-hashing the shards are %+v, %v", p.Shards, err)
		}
		w.must(w.have(kept, "v"))
	})
}

// Keys with the same text in braces stay in one shard, wherever clients send them.
func TestSimClientHashingKeepsTags(t *testing.T) {
	simulate(t, shape{level: causal, controllers: 3, shards: 6, replicas: 1, hash: "pymemcache"}, func(w *world) {
		w.hashed(w.hashing(w.hash, w.machines...), history.Set, keys("{user7}:", 30), history.Stored)
		p, err := w.placement(w.n(1))
		w.must(err)
		if !slices.ContainsFunc(p.Shards, func(sh status.ShardPlacement) bool { return sh.Items >= 30 }) {
			w.t.Errorf("no shard has all keys: %+v", p.Shards)
		}
	})
}

func TestSimClientHashingWithAHashTag(t *testing.T) {
	simulate(t, shape{level: eventual, controllers: 3, replicas: 1, hash: "twemproxy:md5&hash_tag=::"}, func(w *world) {
		for user := range 4 {
			w.noHops(w.hashing(w.hash, w.machines...), fmt.Sprintf("user:%d:", user))
		}
	})
}

// The setting applies at bootstrap. A controller that starts with another one, or none, uses that of the cluster.
func TestSimOtherClientHashingInTheSettings(t *testing.T) {
	simulate(t, shape{level: eventual, controllers: 3, replicas: 2, keyspaces: "k: level=sequential", hash: "jump"}, func(w *world) {
		h := w.hashing(w.hash, w.machines...)
		for _, setting := range []*clienthash.Hashing{nil, w.hashing("modula", w.n(1), w.n(3))} {
			w.tune = func(c *controller.Config) { c.ClientHashing = setting }
			w.restart(w.n(2))
			w.awaitHomes()
		}
		w.noHops(h, "k:")
		w.noHops(h, "o:")
	})
}

// The random runs of TestSimSeeds, in clusters that have client-hashing or get it, and whose operator changes it.
func TestSimSeedsWithClientHashing(t *testing.T) {
	first, seeds := setting(t, "ATTUNE_SIM_FIRST", 0), setting(t, "ATTUNE_SIM_SEEDS", quickHashingSeeds)
	for seed := first; seed < first+seeds; seed++ {
		s, r := randomPlan(seed), rand.New(rand.NewPCG(seed, 3))
		s.rehashes, s.shards = true, max(s.shards, 1)
		if s.pebble {
			s.capacity = 0 // its least size allows only four shards
		}
		if r.IntN(4) > 0 {
			s.hash = anyHash(r)
		}
		t.Run(fmt.Sprint(seed), s.run)
	}
}

func anyHash(r *rand.Rand) string {
	hashes := clienthash.Hashes()
	return hashes[r.IntN(len(hashes))]
}

// rehash is operate for a change of client-hashing. The list may lack controllers, or have a server that is none.
func (s *story) rehash(at *machine, before status.Placement) (aim *machine) {
	list := append(slices.Clone(s.machines), &machine{ip: s.n(1).ip.Prev()})
	s.rand.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	list = list[:len(list)-s.rand.IntN(3)]
	h := s.hashing(anyHash(s.rand), list...)
	if s.rand.IntN(5) == 0 {
		h = nil
	}
	prefix := []string{"", "", "k:"}[s.rand.IntN(3)]
	s.judge.expectMigration(before, prefix)
	return s.change(config.Migration, migrationSteps, func() {
		if s.setKeyspace(at, prefix, "client-hashing="+h.String()) == nil {
			s.journal.note("client-hashing is changed")
		}
	})
}
