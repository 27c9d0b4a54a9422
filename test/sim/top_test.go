package sim

import (
	"bufio"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/controller/top"
	"github.com/attunekv/attune/replica/policy"
)

// topClient sends pipelines to one controller.
type topClient struct {
	w *world
	*bufio.ReadWriter
}

func (w *world) topClients(machines []*machine) (all []*topClient) {
	for _, m := range machines {
		c, err := w.target(m).Connect(clientTimeout)
		w.must(err)
		w.t.Cleanup(func() { c.Close() })
		all = append(all, &topClient{w, bufio.NewReadWriter(bufio.NewReader(c), bufio.NewWriter(c))})
	}
	return all
}

// each sends a command for each key, and returns the keys whose response is EN.
func (c *topClient) each(format string, keys []string) (missed []string) {
	for chunk := range slices.Chunk(keys, 20) {
		for _, key := range chunk {
			fmt.Fprintf(c, format+"\r\n", key)
		}
		c.w.must(c.Flush())
		for _, key := range chunk {
			line, err := c.ReadString('\n')
			c.w.must(err)
			if line == "EN\r\n" {
				missed = append(missed, key)
			} else if line != "HD\r\n" {
				c.w.t.Fatalf("%s: %s", key, line)
			}
		}
	}
	return missed
}

func (c *topClient) store(keys []string, size, ttl int) {
	c.each(fmt.Sprintf("ms %%s %d T%d\r\n%s", size, ttl, strings.Repeat("v", size)), keys)
}

// top returns a report once the accesses have reached the simulator.
func (w *world) top(m *machine, query string) *top.Report {
	time.Sleep(2 * time.Second)
	r := new(top.Report)
	w.must(w.get(m, "/top"+query, r))
	return r
}

func (w *world) near(what string, have, want, tolerance float64) {
	w.t.Helper()
	if !(math.Abs(have-want) <= tolerance) {
		w.t.Errorf("%s: %.3f, want %.3f", what, have, want)
	}
}

func prefixIn(r *top.Report, prefix string) (p top.Prefix) {
	if i := slices.IndexFunc(r.Prefixes, func(p top.Prefix) bool { return p.Prefix == prefix }); i >= 0 {
		p = r.Prefixes[i]
	}
	return p
}

// So few commands are all sampled, and the figures are exact.
func TestSimTopCountsNothingTwice(t *testing.T) {
	for name, s := range map[string]shape{
		"replicas":  {controllers: 3},
		"keyspaces": {controllers: 4, shards: 4, replicas: 2, keyspaces: "page: shards=2 memory=50%"},
	} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, []consistency.Level{linearizable, eventual}, s, func(w *world) {
				time.Sleep(40 * time.Second) // until the commands of the health check have left the window
				clients, before := w.topClients(w.machines), w.top(w.n(1), "").Total.Items
				users, pages := keys("user:", 300), keys("page:", 40)
				clients[0].store(users, 100, 0)
				clients[1].store(pages, 5000, 600)
				time.Sleep(time.Second)
				for i, c := range clients[:3] {
					c.each("mg %s", slices.Repeat(users[:1], 100))
					c.each("mg %s", pages[10*i:][:10])
				}
				clients[2].each("md %s", users[290:])
				time.Sleep(time.Second)
				clients[0].each("mg %s", slices.Concat(users[290:], keys("none:", 30)))

				r := w.top(w.n(2), "")
				w.near("commands", r.Total.Commands*r.Window, 340+330+10+40, 0.01)
				w.near("items", float64(r.Total.Items-before), 330, 0)
				// The key may have lost its slot in the sketch between its set and its gets.
				w.near("commands of "+r.HottestByCommands[0].Key, r.HottestByCommands[0].Commands*r.Window, 300.5, 0.51)
				w.near("pages", float64(prefixIn(r, "page:").Items), 40, 0)
				w.near("pages that no replica has served", prefixIn(r, "page:").NeverReadShare, 0.25, 0.001)
				w.near("misses of deleted items", r.Misses.Deleted, 0.25, 0.001)
				w.near("misses of other keys", r.Misses.NeverStored, 0.75, 0.001)
				if len(r.Largest) != 10 || r.Largest[0].Key == r.Largest[1].Key || r.Largest[9].Size != 5000 || len(r.Clients) != 1 {
					w.t.Errorf("largest %v, clients %v", r.Largest, r.Clients)
				}
				own := w.top(w.n(1), "?of=n3")
				w.near("commands of n3", own.Total.Commands*own.Window, 120, 0.01)
				if w.keyspaces != "" {
					w.wantMetric(w.n(3), `attune_keyspace_gets_total{keyspace="page:",result="hit"} 10`)
					w.wantMetric(w.n(1), `attune_keyspace_gets_total{keyspace="",result="miss"} 40`)
				}
			})
		})
	}
}

func (w *world) wantMetric(m *machine, line string) {
	w.t.Helper()
	metrics, err := w.request(m, "/metrics", nil, clientTimeout)
	w.must(err)
	if !strings.Contains(string(metrics), line+"\n") {
		w.t.Errorf("%v has no metric %s", m, line)
	}
}

// Keys are read uniformly, so a cache with room for a share of them hits that share of the gets. The gets and the
// stores that follow them use different controllers.
func TestSimTopEstimatesTheCurveOfAShardedCluster(t *testing.T) {
	const items, size = 4000, 16_000
	tune := func(c *controller.Config) { c.MemoryLimit, c.Eviction = 16<<20, policy.LRU }
	everyLevel(t, []consistency.Level{linearizable}, shape{controllers: 3, shards: 3, replicas: 2, tune: tune}, func(w *world) {
		clients, all := w.topClients(w.machines), keys("k:", items)
		read := func(rounds int) (stored int) {
			for i := range rounds {
				var some []string
				for range 20 {
					some = append(some, all[w.rand.IntN(items)])
				}
				missed := clients[i%3].each("mg %s", some)
				clients[(i+1)%3].store(missed, size, 0)
				stored += len(missed)
				time.Sleep(20 * time.Millisecond)
			}
			return stored
		}
		clients[0].store(all, size, 0)
		time.Sleep(40 * time.Second) // until the window is empty
		stored := read(200)
		r := w.top(w.n(3), "")
		w.near("evictions", r.Total.Evictions*r.Window, float64(stored), float64(stored)/10)
		w.near("evicted", r.Misses.Evicted, 1, 0.03)
		if len(r.Curve.Points) == 0 {
			w.t.Fatal(r.Curve.Summary)
		}
		for _, p := range r.Curve.Points {
			// The tolerance is that of so few gets.
			w.near(fmt.Sprint("factor ", p.Factor), p.MissRatio, max(1-p.Factor*float64(r.Total.Items)/items, 0), 0.07)
		}
	})
}

func TestSimTopNamesControllersThatTakeNoPart(t *testing.T) {
	tune := func(c *controller.Config) { c.DisableTop = c.Name == "n1" }
	everyLevel(t, []consistency.Level{eventual}, shape{controllers: 4, tune: tune}, func(w *world) {
		client := w.topClients(w.machines[3:])[0]
		check := func(want string) {
			w.t.Helper()
			client.each("mg %s", keys("k", 10))
			r := w.top(w.n(1), "")
			var have strings.Builder
			for _, c := range r.Controllers {
				fmt.Fprintf(&have, "%s %s; ", c.Name, c.Missing)
			}
			if have.String() != want || r.Total.Commands == 0 {
				w.t.Errorf("%s with %+v", &have, r.Total)
			}
			if len(r.Curve.Points) == 0 {
				w.t.Errorf("%s: %s", &have, r.Curve.Summary)
			}
		}
		check("n1 has disable-top set; n2 ; n3 ; n4 ; ")
		w.kill(w.n(2)) // it has the simulator
		time.Sleep(time.Minute)
		check("n1 has disable-top set; n2 is down; n3 ; n4 ; ")
	})
}
