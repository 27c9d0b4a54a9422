package operator

import (
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/attunekv/attune/deploy/kubernetes/rollout"
)

func TestRecommend(t *testing.T) {
	type samples = map[string][]float64
	slow := samples{"reads": {100}, "read_p99": {3}}
	for name, c := range map[string]struct {
		size, shards int
		shardMiB     int64
		samples      samples
		readyFor     time.Duration
		want         int
	}{
		"slow":                    {4, 12, 1, slow, time.Hour, 5},
		"slow, cooling down":      {4, 12, 1, slow, time.Second, 4},
		"slow, at the maximum":    {6, 12, 1, slow, time.Hour, 6},
		"slow, one Raft group":    {3, 1, 1, slow, time.Hour, 5},
		"odd, below the maximum":  {5, 1, 1, slow, time.Hour, 5},
		"slow, but hardly used":   {3, 12, 1, samples{"reads": {1}, "read_p99": {3}}, time.Hour, 3},
		"a spike":                 {3, 12, 1, samples{"reads": {100}, "read_p99": {1, 1, 90}}, time.Hour, 3},
		"slow long ago":           {3, 12, 1, samples{"reads": {100}, "read_p99": {9, 9, 9, 9, 1, 1, 1}}, time.Hour, 3},
		"near the target":         {4, 12, 1, samples{"reads": {100}, "read_p99": {1.5}}, time.Hour, 4},
		"full":                    {4, 12, 10, nil, time.Hour, 5},
		"would be nearly full":    {4, 12, 6, nil, time.Hour, 4},
		"misses by eviction":      {4, 12, 1, samples{"reads": {100}, "hits": {.5}, "evicted": {9}}, time.Hour, 5},
		"misses of unknown keys":  {3, 12, 1, samples{"reads": {100}, "hits": {.5}}, time.Hour, 3},
		"evictions, and yet hits": {4, 12, 1, samples{"reads": {100}, "hits": {.99}, "evicted": {9}}, time.Hour, 4},
		"idle":                    {4, 12, 1, nil, time.Hour, 3},
		"idle, one Raft group":    {5, 1, 1, nil, time.Hour, 3},
		"above the maximum":       {9, 12, 1, slow, 0, 6},
	} {
		s := spec{Shards: c.shards, Level: "linearizable", Memory: resource.MustParse("100Mi"), Autoscaling: &autoscaling{
			MinControllers: 3, MaxControllers: 6, LatencyMicroseconds: 2000, MemoryPercent: 80, HitRatePercent: 90, CooldownSeconds: 15,
		}}
		state := &rollout.State{Pods: make([]rollout.Pod, c.size), Layout: &rollout.Layout{Replicas: 3, Shards: make([]rollout.Shard, c.shards)}}
		state.Layout.Keyspaces.All = []rollout.Keyspace{{Shards: c.shards, Replicas: 3, Memory: 100}}
		state.Layout.Shards[0].Bytes = c.shardMiB << 20
		for i := range state.Pods {
			state.Pods[i].View.Samples = c.samples
		}
		if n, why := s.recommend(state, c.readyFor); n != c.want {
			t.Errorf("%s: have %d controllers (%s), want %d", name, n, why, c.want)
		}
	}
}
