package rollout

import "testing"

func TestOnlyAllowDataLossLetsAReshardingEvict(t *testing.T) {
	for allow, want := range map[bool]string{false: "replicas=2&shards=4", true: "evict=1&replicas=2&shards=4"} {
		if form := (Goal{Shards: 4, Replicas: 2, AllowDataLoss: allow}).shardsForm().Encode(); form != want {
			t.Errorf("allowDataLoss=%v: the form is %s, want %s", allow, form, want)
		}
	}
}
