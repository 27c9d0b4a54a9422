package describe

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/internal/access/namespace"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/resource/sleep"
)

const (
	// memoryTimeout is how long a controller may take for [status.WithMemory]. It waits for a second for the pass over its items.
	memoryTimeout = 2 * time.Second
	// renewMemoryEvery is the least time between two measurements for the metrics.
	renewMemoryEvery = time.Minute
)

// applicationMemory has the memory of the applications for the metrics, which must not wait for peers or for a pass over the items.
type applicationMemory struct {
	isWanted atomic.Bool // a scrape has come since the last measurement
	last     atomic.Pointer[map[string]int64]
}

// ApplicationMemory returns the bytes of the items of each application, as far as they were measured. It does not wait, and asks
// [Describer.MeasureApplications] for newer figures. The caller must not change the result.
func (d *Describer) ApplicationMemory() map[string]int64 {
	d.memory.isWanted.Store(true)
	if last := d.memory.last.Load(); last != nil {
		return *last
	}
	return nil
}

// MeasureApplications renews the result of [Describer.ApplicationMemory] while that is called, until the controller stops.
func (d *Describer) MeasureApplications() {
	ctx := d.Env.Ctx
	for pause := checkEvery; sleep.For(ctx, pause); {
		pause = checkEvery
		if !d.memory.isWanted.Swap(false) {
			continue
		}
		if names := d.Reports.Applications(time.Now()); len(names) > 0 {
			d.memory.last.Store(new(d.measureMemory(ctx, d.reachable(), names)))
			pause = renewMemoryEvery
		}
	}
}

// measureMemory asks members for the memory of those applications that have a namespace. It returns nil unless each shard has answered.
func (d *Describer) measureMemory(ctx context.Context, members []members.Member, applications []string) map[string]int64 {
	names := slices.DeleteFunc(slices.Clone(applications), func(name string) bool {
		_, err := namespace.Parse(name)
		return err != nil
	})
	if len(names) == 0 {
		return nil
	}
	responses := d.askAll(ctx, members, status.Request{Sections: status.WithMemory, Namespaces: names}, memoryTimeout)
	byShard, shards := make(map[int]map[string]int64), 0
	for _, m := range members {
		if memory := responses[m.ID].Memory; memory != nil {
			maps.Copy(byShard, memory.ByShard) // the replicas of a shard have the same items, so any one counts
			shards = max(shards, memory.Shards)
		}
	}
	if len(byShard) == 0 || len(byShard) < shards {
		return nil
	}
	total := make(map[string]int64)
	for _, name := range names {
		for _, ofShard := range byShard {
			total[name] += ofShard[name]
		}
	}
	return total
}

// withoutSilent returns the members that have responded.
func withoutSilent(listed []members.Member, responses map[uint64]*status.Response) []members.Member {
	return slices.DeleteFunc(slices.Clone(listed), func(m members.Member) bool { return responses[m.ID].Err != nil })
}
