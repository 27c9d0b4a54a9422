package top

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/policy"
)

// The commands are sampled at random. The tolerances of these tests are more than six standard deviations.

func TestHottestKeysAreTheTrueOnes(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCache(t, 64<<20, policy.Adaptive, 1).observed()
		c.set("huge", 500_000, 0)
		random := rand.New(rand.NewPCG(1, 1))
		const rate = 20_000
		repeat(15*rate, rate, func(i int) {
			switch n := i % 1000; {
			case n < 300:
				c.get("hot:0")
			case n < 390:
				c.get(key("hot:", 1+n%9))
			case n == 999:
				c.get("huge")
			default:
				c.get(key("cold:", random.IntN(1_000_000)))
			}
		})
		if oneIn := c.probe.oneIn; oneIn != 16 && oneIn != 32 {
			t.Errorf("one command in %d is sampled", oneIn)
		}
		r := c.report()
		for _, k := range r.HottestByCommands {
			if !strings.HasPrefix(k.Key, "hot:") {
				t.Errorf("%s is among the ten hottest", k.Key)
			}
		}
		if first := r.HottestByCommands[0]; first.Key != "hot:0" || *first.HitRatio != 0 {
			t.Errorf("the hottest is %+v", first)
		}
		near(t, "its share", r.HottestByCommands[0].Share, 0.3, 0.05)
		near(t, "commands per second", r.Total.Commands, rate, rate/8)
		if first := r.HottestByBytes[0]; first.Key != "huge" || first.Size != 500_000 || r.Largest[0] != (Large{"huge", 500_000}) {
			t.Errorf("the hottest by bytes is %+v, the largest %+v", first, r.Largest)
		}
		near(t, "gets of the huge key", r.HottestByBytes[0].Commands, rate/1000, 1)
		if len(r.Clients) != 1 || r.Clients[0].Address != "10.0.0.1" || r.Clients[0].User != "shop" {
			t.Errorf("clients: %+v", r.Clients)
		}

		time.Sleep(numSlices * sliceLength)
		c.get("later")
		if r := c.report(); len(r.HottestByCommands) != 1 || r.Total.Commands != 1 {
			t.Errorf("after a pause: %+v", r.HottestByCommands)
		}
	})
}

func (r *Report) prefix(t *testing.T, name string) Prefix {
	t.Helper()
	i := slices.IndexFunc(r.Prefixes, func(p Prefix) bool { return p.Prefix == name })
	if i < 0 {
		t.Fatalf("%q is not among %+v", name, r.Prefixes)
	}
	return r.Prefixes[i]
}

func TestPrefixesHaveTheirShares(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCache(t, 256<<20, policy.Adaptive, 1)
		groups := []struct {
			prefix, format string
			items, size    int
			ttl            int64
			readEvery      int
			memory         float64
		}{
			{prefix: "page/", format: "page/%d.html", items: 400, size: 100_000, ttl: 300, readEvery: 2},
			{prefix: "app:user:", format: "app:user:%d:profile", items: 60_000, size: 100, readEvery: 4},
			{prefix: "app:user_session:", format: "app:user_session:%x", items: 20_000, size: 400, ttl: 3600, readEvery: 1},
			{prefix: "", format: "plain%d", items: 10_000, size: 200, readEvery: 10},
		}
		var total float64
		for at := range groups {
			g := &groups[at]
			for i := range g.items {
				key := fmt.Sprintf(g.format, i)
				c.set(key, g.size, g.ttl)
				g.memory += float64(len(key)+g.size) + float64(replica.ItemOverhead)
				if i%g.readEvery == 0 {
					c.get(key)
				}
			}
			total += g.memory
		}
		c.observed()
		repeat(100, 1000, func(i int) { c.get(key("absent-", i)) })
		r := c.report()
		if len(r.Prefixes) != len(groups)+1 || r.Total.Items != 90_400 || r.Total.Memory != int64(total) {
			t.Errorf("%+v in %+v", r.Total, r.Prefixes)
		}
		for _, g := range groups {
			p := r.prefix(t, g.prefix)
			near(t, g.prefix+" memory", p.MemoryShare, g.memory/total, 0.01)
			near(t, g.prefix+" items", float64(p.Items)/90_400, float64(g.items)/90_400, 0.02)
			near(t, g.prefix+" never read", p.NeverReadShare, 1-1/float64(g.readEvery), 0.03)
			hasTTL := p.MedianTTL != nil && *p.MedianTTL == g.ttl && p.NoTTLShare == 0
			hasNone := p.MedianTTL == nil && g.ttl == 0 && p.NoTTLShare == 1
			if !hasTTL && !hasNone {
				t.Errorf("TTL of %+v", p)
			}
		}
		if p := r.prefix(t, "absent-"); p.Commands != 100 || *p.HitRatio != 0 || p.Items != 0 {
			t.Errorf("a prefix that only misses: %+v", p)
		}
	})
}

func TestEvictionsCountForThePrefixThatLosesItems(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCache(t, 8<<20, policy.LRU, 1).observed()
		repeat(1500, 1000, func(i int) { c.set(key("old:", i), 4000, 0) })
		repeat(700, 1000, func(i int) {
			c.set(key("new:", i), 4000, 0)
			time.Sleep(5 * time.Millisecond) // so that all evictions are sampled
		})
		r, evicted := c.report(), float64(c.replica.Stats().Evicted)
		near(t, "all", r.Total.Evictions*r.Window, evicted, 0.5)
		near(t, "old:", r.prefix(t, "old:").Evictions*r.Window, evicted, evicted/20)
	})
}

func TestSlowestCommandsTellWhereTheirTimeWent(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCache(t, 8<<20, policy.LRU, 1).observed()
		p, now := &c.probe, time.Now()
		op := func(verb attune.Verb, key string) *attune.Op {
			return &attune.Op{Verb: verb, Key: attune.Key{Text: []byte(key)}}
		}
		p.Step(now)
		p.Begin(op(attune.Get, "first"))
		p.Await(Barrier, op(attune.Get, "first"))
		p.Step(now.Add(time.Second))
		p.Await(Write, op(attune.Incr, "counter"))
		p.Step(now.Add(3 * time.Second))
		p.Answered(2, 7*time.Second)
		for i := range 2 * maxSlow {
			p.Begin(op(attune.Get, key("k", i)))
			p.Answered(1, time.Duration(i)*time.Millisecond)
		}
		slowest := c.report().Slowest
		first, second := slowest[0], slowest[1]
		if have := fmt.Sprint(first.Command, " ", first.Key, " ", first.Commands, first.Phases); have != "incr counter 2 [{read barrier 1} {write 2} {execute 4}]" {
			t.Errorf("the slowest: %s", have)
		}
		if second.Key != key("k", 2*maxSlow-1) || len(second.Phases) != 1 {
			t.Errorf("the second: %+v", second)
		}
	})
}

func TestOffKeepsNothing(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCache(t, 8<<20, policy.LRU, 1).observed()
		c.lookAside("k", 1, 0)
		time.Sleep(2 * measureEvery)
		used := c.budget.Top.Used()
		c.monitor.Stop()
		c.probe.Attach(c.monitor, 0)
		if c.probe.On() || used == 0 || c.budget.Top.Used() != 0 {
			t.Errorf("on %v; %d bytes were used, and %d are", c.probe.On(), used, c.budget.Top.Used())
		}
		text, _ := json.Marshal(c.report())
		if !strings.Contains(string(text), "has disable-top set") || strings.Count(string(text), "null") != 1 { // the hit ratio
			t.Errorf("%s", text)
		}
	})
}

func TestHTTPRejectsBadQueries(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCache(t, 8<<20, policy.LRU, 1).observed()
		for query, want := range map[string]int{"": 200, "of=n1&limit=100": 200, "of=n2": 404, "limit=0": 400, "limit=101": 400, "limit=x": 400} {
			w := httptest.NewRecorder()
			c.monitor.ServeHTTP(w, httptest.NewRequest("GET", "/top?"+query, nil))
			if w.Code != want {
				t.Errorf("%s: %d %s", query, w.Code, w.Body)
			}
		}
	})
}

func FuzzPrintableIsSafeAndReversible(f *testing.F) {
	for _, seed := range []string{"plain", "\x1b[2J\r\n", `App\Models\x41`, "\xff\u202eé\ufffd日本", `\\x`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, raw string) {
		text := printable(raw)
		parts := strings.Split(text, `\x`)
		restored := []byte(parts[0])
		for _, part := range parts[1:] {
			c, err := strconv.ParseUint(part[:2], 16, 8)
			if err != nil {
				t.Fatal(text, err)
			}
			restored = append(append(restored, byte(c)), part[2:]...)
		}
		if string(restored) != raw || strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) || r == unicode.ReplacementChar }) {
			t.Errorf("%q is printed as %q", raw, text)
		}
	})
}
