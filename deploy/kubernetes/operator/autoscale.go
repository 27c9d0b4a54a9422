package operator

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/attunekv/attune/deploy/kubernetes/rollout"
)

const (
	sampleSeconds = 5 // between the samples of a controller
	// minReads is the number of reads per second below which latency and hit rate are not meaningful.
	minReads = 10
)

// autoscaling has the bounds and targets; a target of 0 is not used.
type autoscaling struct {
	MinControllers      int `json:"minControllers"`
	MaxControllers      int `json:"maxControllers"`
	LatencyMicroseconds int `json:"latencyMicroseconds"`
	MemoryPercent       int `json:"memoryPercent"`
	HitRatePercent      int `json:"hitRatePercent"`
	CooldownSeconds     int `json:"cooldownSeconds"`
}

// usage is what the clients of a cluster have experienced.
type usage struct {
	latency float64 // microseconds; the 99th percentile of reads
	hitRate float64 // percent
	evicts  bool
}

// measure averages over the controllers, weighted by their reads. For each controller it takes the median over
// the given number of seconds, so that a spike does not cause a resize.
func measure(s *rollout.State, seconds int) usage {
	var u usage
	var total float64
	for _, p := range s.Pods {
		median := func(figure string) float64 {
			all := p.View.Samples[figure]
			if len(all) == 0 {
				return 0
			}
			last := slices.Sorted(slices.Values(all[max(len(all)-seconds/sampleSeconds, 0):]))
			return last[len(last)/2]
		}
		reads := median("reads")
		total += reads
		u.latency += reads * median("read_p99") * 1000
		u.hitRate += reads * median("hits") * 100
		u.evicts = u.evicts || median("evicted") > 0
	}
	if total < minReads {
		return usage{0, 100, u.evicts}
	}
	return usage{u.latency / total, u.hitRate / total, u.evicts}
}

// recommend returns the number of controllers for a cluster that has been ready for some time, and
// the reason if that is a change. It shrinks only well below the targets, or it would grow again.
func (s *spec) recommend(state *rollout.State, readyFor time.Duration) (int, string) {
	a, size := s.Autoscaling, len(state.Pods)
	roundDown := func(n int) int { return n - (s.round(n) - n) }
	least := s.round(a.MinControllers)
	most := max(roundDown(a.MaxControllers), least)
	if size < least || size > most {
		return min(max(size, least), most), "the size is out of bounds"
	}
	if readyFor < time.Duration(a.CooldownSeconds)*time.Second {
		return size, ""
	}
	memory := func(n int) int { return int(100 * state.Need(rollout.Goal{Controllers: n}) / s.Memory.Value()) }
	u, more, fewer := measure(state, a.CooldownSeconds), min(s.round(size+1), most), max(roundDown(size-1), least)
	switch latency := float64(a.LatencyMicroseconds); {
	case latency > 0 && u.latency > latency:
		return more, fmt.Sprintf("the 99th percentile of reads is %.0f microseconds", u.latency)
	case a.MemoryPercent > 0 && memory(size) > a.MemoryPercent:
		return more, fmt.Sprintf("%d%% of the memory is in use", memory(size))
	case u.evicts && u.hitRate < float64(a.HitRatePercent): // without evictions, more memory adds no hits
		return more, fmt.Sprintf("the hit rate is %.0f%%, and items are evicted", u.hitRate)
	case latency > 0 && u.latency > latency/2,
		s.Shards > 1 && (u.evicts || memory(fewer) > cmp.Or(a.MemoryPercent, 100)*4/5):
		return size, ""
	}
	return fewer, "usage is well below the targets"
}
