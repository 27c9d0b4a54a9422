package describe

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/report/usage"
)

// Applications asks all controllers for the reports of their proxies, and then for the memory of these applications. That may take
// three seconds.
func (d *Describer) Applications(ctx context.Context) *status.Applications {
	asked := d.reachable()
	responses := d.askAll(ctx, asked, status.Request{Sections: status.WithProxies}, surveyTimeout)
	var reported []status.Reported
	for _, r := range responses {
		reported = append(reported, r.Proxies...)
	}
	table := tabulate(reported)
	var names []string
	for _, a := range table.Applications {
		names = append(names, a.Name)
	}
	memory := d.measureMemory(ctx, withoutSilent(asked, responses), names)
	for i := range table.Applications {
		if bytes, known := memory[table.Applications[i].Name]; known {
			table.Applications[i].Memory = &bytes
		}
	}
	return table
}

// applicationWarnings returns a warning for each application whose proxies have lately reported a failed command to this controller.
// All controllers use the same words, so that a verdict has one warning for each application.
func (d *Describer) applicationWarnings() (all []status.Trouble) {
	for _, name := range d.Reports.Failing(time.Now()) {
		text := "commands of " + name + " fail at its proxies: see attune show proxies"
		all = append(all, status.Trouble{Kind: status.ApplicationFails, Detail: text})
	}
	return all
}

// tabulate returns the table for the reports at all controllers, without the memory.
func tabulate(reported []status.Reported) *status.Applications {
	type sum struct {
		status.Application
		rate   float64
		counts usage.Counts
	}
	table, sums := &status.Applications{Applications: []status.Application{}, Proxies: []status.Proxy{}}, make(map[string]*sum)
	for _, p := range mergeProxies(reported) {
		a := sums[p.Application]
		if a == nil {
			a = &sum{Name: p.Application}
			sums[p.Application] = a
		}
		rate := 0.0
		if p.Interval > 0 {
			rate = float64(p.Recent.Commands) / p.Interval.Duration().Seconds()
			a.Proxies++
			a.Owed += p.Owed
			a.rate += rate
			a.counts.Add(&p.Recent)
		}
		table.Proxies = append(table.Proxies, status.Proxy{ProxyID: p.ProxyID, ProxyState: p.ProxyState, Load: loadOf(&p.Recent, rate)})
	}
	for _, name := range slices.Sorted(maps.Keys(sums)) {
		a := sums[name]
		a.Load = loadOf(&a.counts, a.rate)
		table.Applications = append(table.Applications, a.Application)
	}
	table.Unlisted = max(len(table.Proxies)-status.MaxProxies, 0)
	if table.Unlisted > 0 {
		slices.SortStableFunc(table.Proxies, func(a, b status.Proxy) int {
			return cmp.Or(cmp.Compare(b.Failed, a.Failed), cmp.Compare(b.Owed, a.Owed), cmp.Compare(a.Age, b.Age))
		})
		table.Proxies = table.Proxies[:status.MaxProxies]
		slices.SortFunc(table.Proxies, func(a, b status.Proxy) int { return compareProxies(&a.ProxyID, &b.ProxyID) })
	}
	return table
}

// mergeProxies returns one row for each proxy, in the order of compareProxies. A proxy that has moved has rows at several controllers.
// These cover different times, so their counts add up, while its state is that of the newest one.
func mergeProxies(reported []status.Reported) (merged []status.Reported) {
	slices.SortFunc(reported, func(a, b status.Reported) int {
		return cmp.Or(compareProxies(&a.ProxyID, &b.ProxyID), cmp.Compare(a.Age, b.Age))
	})
	for _, p := range reported {
		if last := len(merged) - 1; last >= 0 && merged[last].ProxyID == p.ProxyID {
			merged[last].Recent.Add(&p.Recent)
			merged[last].Interval += p.Interval
		} else {
			merged = append(merged, p)
		}
	}
	return merged
}

func compareProxies(a, b *status.ProxyID) int {
	return cmp.Or(cmp.Compare(a.Application, b.Application), cmp.Compare(a.Machine, b.Machine), cmp.Compare(a.Listen, b.Listen),
		cmp.Compare(a.Address, b.Address), cmp.Compare(a.User, b.User))
}

// loadOf returns the figures for some counts. rate is in commands per second.
func loadOf(c *usage.Counts, rate float64) status.Load {
	load := status.Load{Commands: rate, Failed: c.Failed}
	if keys := float64(c.Hits + c.Misses); keys > 0 {
		load.HitRatio, load.CachedRatio = new(float64(c.Hits)/keys), new(min(float64(c.Cached)/keys, 1))
	}
	if millis := quantile(c.Latencies, .99); millis != status.None {
		load.P99 = new(float64(millis) / 1000)
	}
	return load
}
