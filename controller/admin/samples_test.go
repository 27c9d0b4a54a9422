package admin

import (
	"maps"
	"math/bits"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/admin/web"
	"github.com/attunekv/attune/internal/tests/simnet"
	"github.com/attunekv/attune/kvadapter"
)

// Quantiles of a histogram are as near to the true ones as its buckets allow: within
// the bucket in which the true one is.
func TestQuantiles(t *testing.T) {
	seed := rand.Uint64()
	r := rand.New(rand.NewPCG(seed, 0))
	for range 200 {
		var l Latencies
		all := make([]uint64, 1+r.IntN(300))
		for i := range all {
			all[i] = uint64(1) << r.IntN(23)
			all[i] += r.Uint64N(all[i])
			l[bits.Len64(all[i])]++
		}
		slices.Sort(all)
		for _, q := range []float64{.01, .5, .9, .99, 1} {
			rank := max(int(q*float64(len(all))+.999999), 1)
			exact := float64(all[rank-1])
			if got := 1000 * float64(quantile(l, q)); got < exact/2.01 || got > exact*2.01 {
				t.Fatalf("seed %d: the %v quantile of %d is %v us, the histogram has %v", seed, q, len(all), exact, got)
			}
		}
	}
	if got := quantile(Latencies{}, .5); got != web.None {
		t.Errorf("nothing was counted, and half of it took %v", got)
	}
	var l Latencies
	l[kvadapter.LatencyBuckets-1] = 1 // beyond the range of the histogram
	if got := quantile(l, .99); got != web.Figure(1<<(kvadapter.LatencyBuckets-2))/1000 {
		t.Errorf("beyond the last bucket: %v ms", got)
	}
}

func TestFiguresAreOfTheTimeBetween(t *testing.T) {
	began := time.Now()
	before, now := counted{at: began}, counted{at: began.Add(2 * time.Second)}
	before.Hits, now.Hits = 1000, 1003
	before.Misses, now.Misses = 10, 11
	now.Failed = 8
	before.Reads[3], now.Reads[3] = 100, 140
	now.Writes[10] = 6
	f := figuresOf(&before, &now)
	for k, want := range map[int]web.Figure{
		web.Reads: 20, web.Writes: 3, web.Failed: 4, web.Hits: .75, web.KeysRead: 2, web.Behind: web.None, web.Ahead: web.None, web.Differing: web.None,
	} {
		if f[k] != want {
			t.Errorf("figure %d: %v, want %v", k, f[k], want)
		}
	}
	if f[web.ReadP50] < .004 || f[web.ReadP999] > .008 || f[web.WriteP50] < .512 || f[web.WriteP999] > 1.024 {
		t.Errorf("Latencies: %v", f)
	}
	f = figuresOf(&now, &counted{at: now.at, Counts: now.Counts})
	for _, k := range []int{web.Hits, web.ReadP50, web.WriteP99} {
		if f[k] != web.None {
			t.Errorf("figure %d is %v while nothing was asked", k, f[k])
		}
	}
	if f[web.Reads] != 0 {
		t.Errorf("%v reads per second while nothing was asked", f[web.Reads])
	}
	// A server of the backend that was replaced counts from zero.
	if since, n := latenciesSince(Latencies{1: 2}, Latencies{1: 9}); n != 2 || since[1] != 2 {
		t.Errorf("%v", since)
	}
}

// A sample is taken of a cluster at either kind of level, and of a controller alone.
func TestSampleOfEachLevel(t *testing.T) {
	for _, level := range []consistency.Level{consistency.Linearizable, consistency.Causal, consistency.Eventual} {
		simnet.Run(t, level.String(), func(t *testing.T) {
			a, f := start(t, level)
			f.counts = Counts{Hits: 7, Reads: Latencies{3: 7}}
			a.samples.before = a.count(time.Now())
			f.counts = Counts{Hits: 8, Misses: 1, Reads: Latencies{3: 9}, Writes: Latencies{1: 1}, Connections: 5}
			a.takeSample(a.samples.before.at.Add(time.Second))
			_, got := a.samples.ring.Columns()
			if got["reads"][0] != 2 || got["writes"][0] != 1 || got["hits"][0] != .5 || got["failed"][0] != 0 || got["read_p50"][0] <= 0 || got["connections"][0] != 5 {
				t.Errorf("%v", got)
			}
			if want := f.cluster != nil; (got["behind"][0] == 0) != want || (got["ahead"][0] >= 0) != want {
				t.Errorf("in a cluster %v: behind %v, ahead %v", want, got["behind"], got["ahead"])
			}
		})
	}
}

// groupWith is an engine at an ordered level that only reports a status.
type groupWith struct {
	consistency.Engine
	status consistency.Status
}

func (g groupWith) Status() consistency.Status { return g.status }

// gossipWith is the same at the gossip levels.
type gossipWith struct {
	consistency.Engine
	peers []consistency.PeerStatus
}

func (g gossipWith) Status() (st consistency.GossipStatus) {
	st.Peers = g.peers
	return st
}

func TestLagIsThatOfTheShardsWithKeys(t *testing.T) {
	metadata := Shard{Common: &Common{}, Engine: groupWith{status: consistency.Status{Commit: 1000}}}
	follower := Shard{Engine: groupWith{status: consistency.Status{Commit: 30, Applied: 10}}}
	leader := Shard{Engine: groupWith{status: consistency.Status{
		Role: "leader", Last: 50, Members: []consistency.MemberStatus{{Match: 50}, {Match: 45}},
	}}}
	gossips := Shard{Engine: gossipWith{peers: []consistency.PeerStatus{
		{Name: "n2", Alive: true, Behind: 3, Lag: 7},
		{Name: "n3", Alive: true, Equal: true},
		{Name: "n4", Alive: true, Heard: -1, Lag: 1000},
	}}}
	for name, c := range map[string]struct {
		shards []Shard
		want   [3]web.Figure // behind, ahead, differing
	}{
		"no replica":  {[]Shard{metadata}, [3]web.Figure{web.None, web.None, web.None}},
		"follower":    {[]Shard{metadata, follower}, [3]web.Figure{20, web.None, web.None}},
		"both roles":  {[]Shard{metadata, follower, leader}, [3]web.Figure{20, 5, web.None}},
		"gossip":      {[]Shard{metadata, gossips, gossips}, [3]web.Figure{3, 7, 1}},
		"both levels": {[]Shard{metadata, gossips, follower, leader}, [3]web.Figure{20, 7, 1}},
	} {
		f := figuresOf(&counted{}, &counted{})
		setLag(&f, c.shards)
		if got := [3]web.Figure{f[web.Behind], f[web.Ahead], f[web.Differing]}; got != c.want {
			t.Errorf("%s: behind, ahead and differing are %v, want %v", name, got, c.want)
		}
	}
}

func TestLagOfAMemberIsItsLargestInTheGroupsLedHere(t *testing.T) {
	group := func(role string, n2, n3 uint64) Shard {
		members := []consistency.MemberStatus{{Name: "n1", Match: 100}, {Name: "n2", Match: n2}, {Name: "n3", Match: n3}}
		return Shard{Engine: groupWith{status: consistency.Status{Role: role, Last: 100, Members: members}}}
	}
	shards := []Shard{group("follower", 0, 0), group("leader", 90, 99), group("leader", 95, 60), {Engine: gossipWith{}}}
	if got, want := memberLags(shards), map[string]int64{"n1": 0, "n2": 10, "n3": 40}; !maps.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}
