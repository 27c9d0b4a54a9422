package room

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

type member struct {
	used float64
	got  Grant
}

func (m *member) Usage() Usage  { return Usage{Used: m.used, Occupied: m.used, Grant: m.got} }
func (m *member) Grant(g Grant) { m.got = g }

// space returns a keyspace with a shard for each size. All figures are percentages.
func space(share float64, sizes ...float64) (k Keyspace) {
	for _, size := range sizes {
		k.Shards = append(k.Shards, Shard{Member: &member{used: size / 100}, Share: share / 100 / float64(len(sizes))})
	}
	return k
}

func lasting(k Keyspace) Keyspace {
	k.Lasting = true
	return k
}

func members(keyspaces ...Keyspace) (all []*member) {
	for _, k := range keyspaces {
		for _, s := range k.Shards {
			all = append(all, s.Member.(*member))
		}
	}
	return all
}

// A favored shard may grow by its margin at once. The other shard yields only what is taken.
func TestFavoredShard(t *testing.T) {
	for _, c := range []struct{ used, limitOfOther float64 }{{10, 90}, {13, 87}, {30, 83.75}} {
		k := space(100, 90, c.used)
		k.Shards[0].Share, k.Shards[1].Share, k.Shards[1].Favored = 0.9, 0.1, true
		new(Pool).Set(Resource{Kind: Servers, Size: 1}, []Keyspace{k})
		all := members(k)
		if other, favored := 100*all[0].got.Limit, 100*all[1].got.Limit; math.Abs(other-c.limitOfOther) > 0.01 || math.Abs(favored-16.25) > 0.01 {
			t.Errorf("%+v: the limits are %v and %v", c, other, favored)
		}
	}
}

func TestLimits(t *testing.T) {
	for name, c := range map[string]struct {
		kind   Kind
		spaces []Keyspace
		want   []float64
	}{
		"free servers are lent":       {Servers, []Keyspace{space(80, 20), space(20, 0)}, []float64{97, 77}},
		"free memory is lent":         {Memory, []Keyspace{space(80, 20), space(20, 0)}, []float64{94, 74}},
		"a free disk is lent":         {Disk, []Keyspace{space(50, 0), space(50, 0)}, []float64{75, 75}},
		"an absent share is lent":     {Memory, []Keyspace{space(10, 0)}, []float64{100}},
		"a borrower gives way":        {Servers, []Keyspace{space(80, 40), space(20, 70)}, []float64{100, 57}},
		"all keep their shares":       {Servers, []Keyspace{space(80, 90), space(20, 70)}, []float64{80, 20}},
		"borrowers divide by shares":  {Servers, []Keyspace{space(70, 10), space(20, 70), space(10, 70)}, []float64{100, 59, 29}},
		"the furthest above shrinks":  {Servers, []Keyspace{space(70, 10), space(20, 50), space(10, 50)}, []float64{100, 77, 38}},
		"a hot shard keeps the share": {Servers, []Keyspace{space(50, 60, 0), space(50, 60)}, []float64{48, 48, 50}},
		"memory does not run out":     {Memory, []Keyspace{space(90, 20), space(10, 90)}, []float64{20, 74}},
		"lasting memory is not lent":  {Memory, []Keyspace{lasting(space(40, 0, 0)), space(60, 0)}, []float64{40, 40, 60}},
		"lasting ones borrow servers": {Servers, []Keyspace{lasting(space(4, 0, 0)), space(96, 0)}, []float64{26, 26, 96}},
		"but no room that is in use":  {Servers, []Keyspace{lasting(space(50, 20)), space(50, 78)}, []float64{22, 68}},
	} {
		new(Pool).Set(Resource{Kind: c.kind, Size: 1}, c.spaces)
		var have []float64
		for _, m := range members(c.spaces...) {
			have = append(have, math.Round(100*m.got.Limit))
		}
		if !slices.Equal(have, c.want) {
			t.Errorf("%s: %v, want %v", name, have, c.want)
		}
	}
}

// Replicas have arrived, and exceed their shares until their leaders learn of that.
func TestShardWithinItsShareMayOverdraw(t *testing.T) {
	for _, c := range []struct {
		keyspace Keyspace
		want     float64
	}{{space(100, 10, 55, 40), 25}, {lasting(space(100, 10, 55, 40)), 10}} {
		new(Pool).Set(Resource{Kind: Memory, Size: 1, Overdraft: 0.2}, []Keyspace{c.keyspace})
		if limit := math.Round(100 * members(c.keyspace)[0].got.Limit); limit != c.want {
			t.Errorf("lasting %t: a shard with 10 %% of the memory has a limit of %v %%, want %v", c.keyspace.Lasting, limit, c.want)
		}
	}
}

// A replica that is about to leave its controller stays above its limit. The others evict only for their own writes.
func TestShardKeepsItsSizeBesideABorrowerThatDoesNotEvict(t *testing.T) {
	const item = 0.01
	k := space(100, 80, 30)
	entitled := members(k)[1]
	for range 20 {
		new(Pool).Set(Resource{Kind: Memory, Size: 1}, []Keyspace{k})
		entitled.used += item / 2
		for entitled.used > entitled.got.Limit {
			entitled.used -= item
		}
	}
	if entitled.used < 0.3-item || entitled.used > 0.3 {
		t.Errorf("the shard had 30 %% of the memory, and has %.1f %%", 100*entitled.used)
	}
}

// Once all shards have evicted down to their limits, they fit, and their parts cover them and add up to the resource.
func TestEvictionsEndWithinTheResource(t *testing.T) {
	const rounding = 1e-6
	for seed := range uint64(3000) {
		random := rand.New(rand.NewPCG(seed, 0))
		size := func() float64 { return 80 * math.Pow(random.Float64(), 3) }
		first, second := 1+60*random.Float64(), 1+30*random.Float64()
		spaces := []Keyspace{space(first, size(), size(), size()), space(second, size()), space(100-first-second, size(), size())}
		for range 2 {
			new(Pool).Set(Resource{Kind: Kind(seed % 3), Size: 1}, spaces)
			for _, m := range members(spaces...) {
				m.used = min(m.used, m.got.Limit)
			}
		}
		var parts float64
		for _, m := range members(spaces...) {
			parts += m.got.Part
			if m.used > m.got.Part+rounding {
				t.Fatalf("seed %d: %+v", seed, m)
			}
		}
		if !(math.Abs(parts-1) < rounding) {
			t.Fatalf("seed %d: the parts add up to %v", seed, parts)
		}
	}
}
