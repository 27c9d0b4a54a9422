package curve

import (
	"math"
	"math/rand/v2"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"
)

var start = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

func footprintOf(limit int64) Footprint {
	return Footprint{Shards: 1, Held: 1, Policy: "lru", Resource: Memory, Limit: limit, Usable: limit}
}

// batchOf returns a batch of the default keyspace that is sent at a time.
func batchOf(footprint Footprint, sent time.Time, accesses ...Access) *Batch {
	b := &Batch{Sent: sent.UnixMicro(), Keyspaces: []Keyspace{{Footprint: footprint}}}
	for _, a := range accesses {
		b.Accesses = appendAccess(b.Accesses, "", &a)
		if a.Kind == Hit || a.Kind == Miss {
			b.Keyspaces[0].Gets++
		}
		if a.Kind == Miss {
			b.Keyspaces[0].Misses++
		}
	}
	return b
}

func after(d time.Duration) int64 { return start.Add(d).UnixMicro() }

// Replayed in the order of arrival, the get would miss a stored item, which looks like an eviction.
func TestAccessesOfSeveralControllersAreReplayedInTheirOrder(t *testing.T) {
	for _, skew := range []time.Duration{0, time.Hour} {
		m, footprint, now := NewSimulator([]string{""}, 4<<20), footprintOf(1<<20), start.Add(batchDelay)
		m.Add("n2", batchOf(footprint, start), start)
		m.Add("n1", batchOf(footprint, now, Access{Kind: Store, Hash: 1, Bytes: 100, Time: after(2 * time.Millisecond)}), now)
		m.Add("n2", batchOf(footprint, now.Add(skew), Access{Kind: Miss, Hash: 1, Time: after(skew + time.Millisecond)}), now)
		if causes := m.Estimates(now.Add(reorder))[0].Causes; causes != (Causes{NeverStored: 1}) {
			t.Errorf("with a clock that is %v ahead: %+v", skew, causes)
		}
	}
}

const batchDelay = 100 * time.Millisecond

func TestFlushedItemsCountAsDeleted(t *testing.T) {
	for name, c := range map[string]struct {
		flush Access
		want  Causes
	}{
		"all":            {Access{}, Causes{Deleted: 1}},
		"all, delayed":   {Access{TTL: 1000}, Causes{Deleted: 1}},
		"all, not yet":   {Access{TTL: 9000}, Causes{Evicted: 1}},
		"its prefix":     {Access{Key: []byte("user:")}, Causes{Deleted: 1}},
		"another prefix": {Access{Key: []byte("cart:")}, Causes{Evicted: 1}},
	} {
		m, now := NewSimulator([]string{""}, 4<<20), start.Add(3*time.Second)
		c.flush.Kind, c.flush.Time = Flush, after(time.Second)
		store := Access{Kind: Store, Hash: 1, Bytes: 100, Time: after(0)}
		miss := Access{Kind: Miss, Hash: 1, Key: []byte("user:1"), Time: now.UnixMicro()}
		m.Add("n1", batchOf(footprintOf(1<<20), now, store, c.flush, miss), now)
		if causes := m.Estimates(now)[0].Causes; causes != c.want {
			t.Errorf("flush of %s: %+v", name, causes)
		}
	}
}

func TestHotKeyOutsideTheSampleMissesAtEverySize(t *testing.T) {
	p := period{gets: 1000, misses: 400, simulated: [...]float64{300, 200, 100, 0, 0}}
	p.causes[evicted] = 100
	if causes := p.shares(); causes != (Causes{NeverStored: 0.75, Evicted: 0.25}) {
		t.Errorf("%+v", causes)
	}
	for i, want := range []float64{0.6, 0.5, 0.4, 0.3, 0.3} {
		if have := p.missRatios()[i]; math.Abs(have-want) > 0.011 {
			t.Errorf("factor %v: %v, want %v", factors[i], have, want)
		}
	}
}

func TestSummaryReadsTheCurve(t *testing.T) {
	for want, ratios := range map[string][len(factors)]float64{
		"twice the memory: 9 % of gets miss instead of 14 %":                      {0.3, 0.2, 0.14, 0.09, 0.06},
		"twice the memory: 0.1 % of gets miss instead of 0.4 %":                   {0.1, 0.01, 0.004, 0.001, 0},
		"four times the memory: 0 % of gets miss instead of 100 %":                {1, 1, 1, 1, 0},
		"more memory would not help; with half: 20 % of gets miss instead of 5 %": {0.4, 0.2, 0.05, 0.05, 0.05},
		"more memory would not help now: 5 % of gets miss, also with half":        {0.4, 0.05, 0.05, 0.05, 0.05},
	} {
		c := Curve{Resource: Memory}
		c.draw(ratios)
		if c.Summary != want {
			t.Errorf("%v: %s", ratios, c.Summary)
		}
	}
}

// A scan gains nothing from more memory, and a loop over three times the limit gains everything. They look the same
// until the loop repeats.
func TestNoVerdictWhileTheLargestCacheFills(t *testing.T) {
	const held, size = 500, 1000
	for loop, want := range map[int]string{3 * held: " the memory: ", math.MaxInt: "more memory would not help"} {
		m, now := NewSimulator([]string{""}, 4<<20), start
		for i := range 20 * held {
			now = now.Add(200 * time.Millisecond)
			miss := Access{Kind: Miss, Hash: uint64(i%loop+1) * 0x9e3779b97f4a7c15, Time: now.UnixMicro()}
			store := Access{Kind: Store, Hash: miss.Hash, Bytes: size, Time: miss.Time}
			m.Add("n1", batchOf(footprintOf(held*size), now, miss, store), now)
			if i == held/2 || i == 2*held {
				e := m.Estimates(now)[0]
				if whole := Combine([]Estimate{e, None(noGets)}, held*size); e.Curve.Summary != tooEarly || whole.Curve.Summary != tooEarly {
					t.Errorf("after %d keys: %s; of all keyspaces: %s", i, e.Curve.Summary, whole.Curve.Summary)
				}
			}
		}
		if have := m.Estimates(now)[0].Curve.Summary; !strings.Contains(have, want) {
			t.Errorf("%s, want %s", have, want)
		}
	}
}

func TestSummaryTellsWhyThereIsNoCurve(t *testing.T) {
	for want, change := range map[string]func(*Footprint){
		noHolder:   func(r *Footprint) { r.Held = 0 },
		noLimit:    func(r *Footprint) { r.Limit = 0 },
		noEviction: func(r *Footprint) { r.Policy = "none" },
		noValues:   func(r *Footprint) { r.Resource = "" },
		warming:    func(r *Footprint) { r.Evicting = true },
	} {
		m, footprint := NewSimulator([]string{""}, 4<<20), footprintOf(1<<20)
		change(&footprint)
		m.Add("n1", batchOf(footprint, start, Access{Kind: Miss, Time: after(0)}), start)
		if e := m.Estimates(start)[0]; e.Curve.Summary != want || len(e.Curve.Points) > 0 || e.Causes.NeverStored != 1 {
			t.Errorf("%+v, want %s", e, want)
		}
	}
}

func TestKeyspacesCountByTheirGets(t *testing.T) {
	cache, locks := None(""), None(noEviction)
	cache.GetRate, cache.MissRatio, cache.Causes = 300, 0.4, Causes{Evicted: 1}
	cache.Curve.draw([...]float64{0.8, 0.6, 0.4, 0.2, 0})
	locks.GetRate, locks.MissRatio, locks.Causes = 100, 0.4, Causes{Expired: 1}
	e := Combine([]Estimate{locks, cache}, 1<<30)
	if e.Curve.Summary != "twice the memory: 25 % of gets miss instead of 40 %" || e.Causes != (Causes{Expired: 0.25, Evicted: 0.75}) {
		t.Errorf("%+v", e)
	}
}

func TestCapacityIsThatOfTheFullestHolder(t *testing.T) {
	const limit = 100 << 20
	fuller := Footprint{Shards: 4, Held: 2, Usable: limit, Used: limit, Items: limit}
	other := Footprint{Shards: 4, Held: 1, Usable: limit, Used: limit / 2, Items: limit / 2}
	if have := capacity([]Footprint{other, fuller}, 2) / limit; math.Abs(have-4) > 0.05 {
		t.Errorf("with twice the memory it is %v limits", have)
	}
	measuredEarlier := Footprint{Shards: 4, Held: 2, Usable: limit}
	if have := capacity([]Footprint{measuredEarlier, fuller}, 2) / limit; math.Abs(have-4) > 0.05 {
		t.Errorf("while the cache fills it is %v limits", have)
	}
}

func heap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// The keys just fill the cache here, which takes the most memory.
func TestSampleShrinksToItsMemoryAndRateAndGrowsAgain(t *testing.T) {
	const memory = 4 << 20
	before := heap()
	m, footprint, now := NewSimulator([]string{""}, memory), footprintOf(200_000*100), start
	random, selection := rand.New(rand.NewPCG(1, 1)), Everything
	second := func(accesses int, hash func() uint64) (recorded int) {
		for range 10 {
			now = now.Add(batchDelay)
			var batch []Access
			for range accesses / 10 {
				if h := hash(); selection.Keys.Selects(h) {
					batch = append(batch, Access{Kind: Store, Hash: h, Bytes: 100, Time: now.UnixMicro()})
				}
			}
			selection = m.Add("n1", batchOf(footprint, now, batch...), now)[""]
			recorded += len(batch)
		}
		return recorded
	}
	for range 10 {
		second(20_000, random.Uint64)
	}
	if used := heap() - before; used > memory || used > m.Memory() || selection.Keys > AllKeys/20 {
		t.Errorf("it takes %d bytes and counts %d, with a share of %v", used, m.Memory(), selection.Keys.share())
	}

	m, footprint, selection = NewSimulator([]string{""}, 1<<30), footprintOf(1<<40), Everything
	for range 10 {
		second(20_000, random.Uint64)
	}
	if m.Memory() > 5<<19 {
		t.Errorf("it takes %d bytes for a cache that is nearly empty", m.Memory())
	}

	m, selection = NewSimulator([]string{""}, memory), Everything
	few := func() uint64 { return random.Uint64N(500) * 0x9e3779b97f4a7c15 }
	for range 10 {
		second(100_000, few)
	}
	if recorded := second(100_000, few); recorded > accessRate*5/4 || recorded < accessRate/2 {
		t.Errorf("%d accesses are recorded in a second", recorded)
	}
	for range 7 * calm / 1000 {
		second(10, few)
	}
	if selection.Keys != AllKeys {
		t.Errorf("after a calm time the share is %v", selection.Keys.share())
	}
}

func TestOnlySomeKeyspacesAreSimulated(t *testing.T) {
	b := &Batch{Sent: start.UnixMicro()}
	var prefixes []string
	for i := range MaxKeyspaces + 1 {
		prefixes = append(prefixes, strconv.Itoa(i))
		b.Accesses = appendAccess(b.Accesses, prefixes[i], &Access{Kind: Miss, Time: b.Sent})
	}
	m := NewSimulator(prefixes, 4<<20)
	selections := m.Add("n1", b, start)
	if selections["0"].Keys != AllKeys || selections[prefixes[MaxKeyspaces]].Keys != 0 || m.Estimates(start)[MaxKeyspaces].Curve.Summary != tooManyKeyspaces {
		t.Errorf("%v", selections)
	}
}

func TestRecorderSkipsRepetitionsAndIsBounded(t *testing.T) {
	r, b := NewRecorder(), new(Batch)
	hit := Access{Kind: Hit, Hash: 1}
	for range 100 {
		r.Record("", &hit)
	}
	r.Take(b)
	if string(b.Accesses) != string(appendAccess(nil, "", &hit)) {
		t.Errorf("100 hits take %d bytes", len(b.Accesses))
	}
	for range 2000 {
		r.Record(strings.Repeat("p", 200), &Access{Kind: Miss, Time: after(0), Key: make([]byte, 250)})
	}
	r.Take(b)
	if !b.Lossy || len(b.Accesses) > MaxAccessBytes || len(r.Due) != 1 {
		t.Errorf("%d bytes, lossy %v", len(b.Accesses), b.Lossy)
	}
}

func FuzzAccesses(f *testing.F) {
	var seed []Access
	for i := range 40 {
		seed = append(seed, Access{Kind: Kind(i%6 + 1), Hash: uint64(i % 7), Bytes: 300 * i, TTL: int64(i % 3), Time: after(time.Duration(i) * time.Millisecond)})
	}
	f.Add(batchOf(Footprint{}, start, seed...).Accesses, uint32(20_000))
	f.Fuzz(func(t *testing.T, accesses []byte, limit uint32) {
		m, b := NewSimulator([]string{""}, 0), batchOf(footprintOf(int64(limit)), start)
		b.Accesses, b.Keyspaces[0].Gets = accesses, 10
		m.Add("n1", b, start)
		last := 1.0
		for _, p := range m.Estimates(start)[0].Curve.Points {
			if !(p.MissRatio >= 0 && p.MissRatio <= last) {
				t.Errorf("%+v after %v", p, last)
			}
			last = p.MissRatio
		}
	})
}
