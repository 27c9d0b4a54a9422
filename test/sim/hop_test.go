package sim

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/controller/server"
	"github.com/attunekv/attune/lab/history"
)

// metric adds up those series of a controller that have a name and, unless that is empty, the value of a label.
func (w *world) metric(m *machine, name, label string) (sum int) {
	metrics, err := w.request(m, "/metrics", nil, clientTimeout)
	w.must(err)
	for line := range strings.Lines(string(metrics)) {
		if strings.HasPrefix(line, name) && (label == "" || strings.Contains(line, `"`+label+`"`)) {
			value, err := strconv.ParseFloat(strings.Fields(line)[1], 64)
			w.must(err)
			sum += int(value)
		}
	}
	return sum
}

func (w *world) sentBytes(m *machine) int { return w.metric(m, "attune_peer_bytes_total", "out") }

// awaitReadyPeers waits until a controller lists all that run as ready. Membership gossip may deliver that seconds after
// the cluster is healthy, and until then the controller prefers other holders.
func (w *world) awaitReadyPeers(at *machine) {
	w.t.Helper()
	w.await("all peers are listed as ready", func() error {
		if got, want := w.metric(at, "attune_members{", "ready"), len(w.running()); got != want {
			return fmt.Errorf("%v lists %d of %d", at, got, want)
		}
		return nil
	})
}

// servers reads one large value at a controller on many connections, and returns the holders that have sent it.
func (w *world) servers(at *machine, holders []*machine) (served []*machine) {
	const size = 100_000
	w.awaitReadyPeers(at)
	key := w.fill(at, "hot", 1, strings.Repeat("v", size))[0]
	before := make(map[*machine]int)
	for _, m := range holders {
		before[m] = w.sentBytes(m)
	}
	for range 60 {
		if out := w.do(at, history.Op{Kind: history.Get, Key: key}); out.Status != history.Hit {
			w.t.Fatal(out)
		}
	}
	return slices.DeleteFunc(slices.Clone(holders), func(m *machine) bool { return w.sentBytes(m)-before[m] < size })
}

var hopLevels = []consistency.Level{linearizable, sequential, eventual}

// The reads of a hot key at a controller without a replica go to all holders.
func TestSimForwardedReadsAreSpread(t *testing.T) {
	everyLevel(t, hopLevels, shape{controllers: 4, replicas: 3, keyspaces: `"" shards=1`}, func(w *world) {
		holders := w.holders(w.firstShard())
		if got := w.servers(w.except(holders...)[0], holders); !slices.Equal(got, holders) {
			w.t.Errorf("%v have served the reads, want %v", got, holders)
		}
	})
}

// The leader needs no particular follower, so forwarded reads must not wait until one counts as silent. None of them is stale.
func TestSimForwardedReadsDoNotWaitForAFollower(t *testing.T) {
	const longest = 120 * time.Millisecond // a silent holder is given up after 450 ms
	for name, fault := range map[string]func(w *world, follower, at *machine){
		"killed":                  func(w *world, follower, _ *machine) { w.kill(follower) },
		"paused":                  func(w *world, follower, _ *machine) { w.freeze(follower) },
		"cut off from the sender": func(w *world, follower, at *machine) { w.breakLink(follower, at) },
		"cut off from the other holders": func(w *world, follower, at *machine) {
			for _, m := range w.except(follower, at) {
				w.breakLink(follower, m)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, []consistency.Level{linearizable}, shape{controllers: 4, replicas: 3, keyspaces: `"" shards=1`}, func(w *world) {
				holders := w.holders(w.firstShard())
				at, leader := w.bystander(holders...), w.named(w.firstShard().Leader)
				w.awaitReadyPeers(at)
				w.fill(leader, "k", 1, "first")
				fault(w, w.except(at, leader)[0], at)
				for i := range 150 {
					value := fmt.Sprint("v", i)
					w.say(leader, setOf("k0", value), "STORED\r\n")
					began := time.Now()
					out := w.do(at, history.Op{Kind: history.Get, Key: "k0"})
					if took := time.Since(began); out.Value != value || took > longest {
						w.t.Fatalf("read %d returns %v after %v, want %s", i, out, took, value)
					}
					time.Sleep(time.Duration(i) * time.Millisecond)
				}
				w.heal()
			})
		})
	}
}

// With a fallback, a follower that is behind would answer from its own copy, although the leader is well.
func TestSimForwardedReadsWithAFallbackGoToTheLeader(t *testing.T) {
	s := shape{controllers: 4, replicas: 3, keyspaces: `"" shards=1`, tune: func(c *controller.Config) { c.Reads.Fallback = keyspace.Local }}
	everyLevel(t, []consistency.Level{linearizable}, s, func(w *world) {
		holders := w.holders(w.firstShard())
		at, leader := w.bystander(holders...), w.named(w.firstShard().Leader)
		w.awaitReadyPeers(at)
		if got := w.servers(at, holders); !slices.Equal(got, []*machine{leader}) {
			w.t.Errorf("%v have served the reads, want %v", got, leader)
		}
	})
}

// Whichever holder a connection prefers, exactly one client wins the renewal of a stale item.
func TestSimForwardedReadsWinOneCacheLease(t *testing.T) {
	everyLevel(t, []consistency.Level{linearizable}, shape{controllers: 4, replicas: 3, keyspaces: `"" shards=1`}, func(w *world) {
		at := w.bystander(w.holders(w.firstShard())...)
		w.awaitReadyPeers(at)
		for range 12 {
			w.say(at, "ms k 1\r\nv\r\n", "HD\r\n")
			w.say(at, "mg k v\r\n", "VA 1\r\nv\r\n")
			w.say(at, "md k I\r\n", "HD\r\n")
			w.say(at, "mg k v\r\n", "VA 1 X W\r\nv\r\n")
			w.say(at, "mg k v\r\n", "VA 1 Z X\r\nv\r\n")
		}
	})
}

// They stay in their zone while it has a holder.
func TestSimForwardedReadsStayInTheZone(t *testing.T) {
	zones := map[string]string{"n1": "a", "n2": "b", "n3": "c", "n4": "c"}
	s := shape{controllers: 4, replicas: 3, keyspaces: `"" shards=1`, tune: func(c *controller.Config) { c.Zone = zones[c.Name] }}
	everyLevel(t, hopLevels, s, func(w *world) {
		holders := w.holders(w.firstShard())
		if got := w.servers(w.n(4), holders); !slices.Equal(got, []*machine{w.n(3)}) {
			w.t.Errorf("of the holders %v, %v have served the reads", holders, got)
		}
		w.kill(w.n(3))
		w.awaitValues(keys("hot", 1), w.do(w.n(1), history.Op{Kind: history.Get, Key: "hot0"}).Value)
	})
}

// A connection switches to a new local replica with its next command, which may arrive while the controller drains.
func TestSimStoppingControllerServesItsNewReplica(t *testing.T) {
	s := shape{controllers: 3, replicas: 2, durable: true, keyspaces: `"" shards=1`}
	everyLevel(t, gossipLevels, s, func(w *world) {
		at := w.except(w.holders(w.firstShard())...)[0]
		c := w.connect(at)
		defer c.Close()
		if out := c.Do(history.Op{Kind: history.Set, Key: "k", Value: "v;"}, 0); out.Status != history.Stored {
			w.t.Fatal(out)
		}
		w.must(w.setReplicas(at, 3))
		w.awaitHealthy()
		w.terminate(at)
		time.Sleep(server.DrainGrace / 2)
		if out := c.Do(history.Op{Kind: history.Get, Key: "k"}, 0); out.Value != "v;" {
			w.t.Errorf("a read during the drain: %v", out)
		}
		if out := c.Do(history.Op{Kind: history.Set, Key: "k", Value: "last;"}, 0); out.Status != history.Stored {
			w.t.Errorf("a write during the drain: %v", out)
		}
		w.must(w.awaitExit(at))
		w.awaitValues([]string{"k"}, "last;")
	})
}

// With write-acks = 1, a forwarded write is acknowledged when one holder has it, and is lost with that holder, although
// the controller of its client lives. With 2 it survives.
func TestSimForwardedWriteAndKilledHolder(t *testing.T) {
	for acks, want := range map[int]history.Status{1: history.Miss, 2: history.Hit} {
		t.Run(fmt.Sprint("acks=", acks), func(t *testing.T) {
			s := shape{controllers: 3, replicas: 2, keyspaces: `"" shards=1`, tune: func(c *controller.Config) { c.WriteAcks = acks }}
			everyLevel(t, []consistency.Level{causal, eventual}, s, func(w *world) {
				holders := w.holders(w.firstShard())
				at := w.bystander(holders...)
				w.say(at, "set first 0 0 1\r\nv\r\n", "STORED\r\n")
				time.Sleep(history.ReplicationDelay)
				if acks == 1 {
					w.breakLink(holders[0], holders[1])
				}
				w.say(at, "set last 0 0 1\r\nv\r\n", "STORED\r\n")
				get := history.Op{Kind: history.Get, Key: "last"}
				victim := holders[slices.IndexFunc(holders, func(m *machine) bool { return w.do(m, get).Status == history.Hit })]
				w.resetConnections(victim) // or its kernel would still deliver the write
				w.kill(victim)
				w.heal()
				w.start(victim)
				w.awaitHealthy()
				w.must(w.have([]string{"first"}, "v"))
				for _, m := range w.machines {
					if out := w.do(m, get); out.Status != want {
						w.t.Errorf("%v has %v, want %v", m, out, want)
					}
				}
			})
		})
	}
}
