package describe

import (
	"math/bits"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/controller/telemetry"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/kvadapter"
)

// Quantiles of a histogram are as near to the true ones as its buckets allow: within
// the bucket in which the true one is.
func TestQuantiles(t *testing.T) {
	seed := rand.Uint64()
	r := rand.New(rand.NewPCG(seed, 0))
	for range 200 {
		var l telemetry.Latencies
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
	if got := quantile(telemetry.Latencies{}, .5); got != status.None {
		t.Errorf("nothing was counted, and half of it took %v", got)
	}
	var l telemetry.Latencies
	l[kvadapter.LatencyBuckets-1] = 1 // beyond the range of the histogram
	if got := quantile(l, .99); got != status.Figure(1<<(kvadapter.LatencyBuckets-2))/1000 {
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
	for k, want := range map[int]status.Figure{
		telemetry.Reads: 20, telemetry.Writes: 3, telemetry.Failed: 4, telemetry.Hits: .75, telemetry.KeysRead: 2,
	} {
		if f[k] != want {
			t.Errorf("figure %d: %v, want %v", k, f[k], want)
		}
	}
	if f[telemetry.ReadP50] < .004 || f[telemetry.ReadP999] > .008 || f[telemetry.WriteP50] < .512 || f[telemetry.WriteP999] > 1.024 {
		t.Errorf("Latencies: %v", f)
	}
	f = figuresOf(&now, &counted{at: now.at, Counts: now.Counts})
	for _, k := range []int{telemetry.Hits, telemetry.ReadP50, telemetry.WriteP99} {
		if f[k] != status.None {
			t.Errorf("figure %d is %v while nothing was asked", k, f[k])
		}
	}
	if f[telemetry.Reads] != 0 {
		t.Errorf("%v reads per second while nothing was asked", f[telemetry.Reads])
	}
	// A server of the backend that was replaced counts from zero.
	if since, n := latenciesSince(telemetry.Latencies{1: 2}, telemetry.Latencies{1: 9}); n != 2 || since[1] != 2 {
		t.Errorf("%v", since)
	}
}

func TestSampleCompletesTheSummary(t *testing.T) {
	var h history
	began, calls := time.Now(), telemetry.Latencies{20: 1000}
	s := &status.Summary{Lag: status.Lag{Behind: 4, Ahead: status.None}}
	s.Stores = []status.Store{{Server: "a", Calls: calls[:]}}
	h.takeSample(began, telemetry.Counts{Hits: 7, Failed: 1, Reads: telemetry.Latencies{3: 7}}, s, zap.NewNop())
	calls[3]++
	h.takeSample(began.Add(time.Second), telemetry.Counts{Hits: 8, Misses: 1, Failed: 3, Reads: telemetry.Latencies{3: 9}, Connections: 5}, s, zap.NewNop())
	_, got := h.ring.Columns()
	for name, want := range map[string]status.Figure{"reads": 2, "hits": .5, "connections": 5, "behind": 4, "ahead": status.None} {
		if got[name][1] != want {
			t.Errorf("%s: %v, want %v", name, got[name][1], want)
		}
	}
	h.addTo(s)
	if p99 := s.Stores[0].P99; s.RecentlyFailed != 2 || p99 < .004 || p99 > .008 {
		t.Errorf("%d commands have failed, and calls took %v ms", s.RecentlyFailed, p99)
	}
}
