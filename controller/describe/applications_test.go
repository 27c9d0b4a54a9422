package describe

import (
	"fmt"
	"slices"
	"testing"

	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/report/usage"
)

func reportedBy(machine string, age, interval status.Millis, owed uint64, counts usage.Counts) status.Reported {
	id := status.ProxyID{Application: "shop", Machine: machine}
	return status.Reported{ProxyID: id, Age: age, Owed: owed, Recent: counts, Interval: interval}
}

func TestProxyThatHasMovedCountsOnce(t *testing.T) {
	fast, slow := usage.Counts{Commands: 1000, Hits: 30}, usage.Counts{Commands: 500, Failed: 2, Misses: 10}
	fast.Latencies[10], slow.Latencies[20] = 1000, 500
	table := tabulate([]status.Reported{
		reportedBy("moved", 6000, 10000, 9, fast), reportedBy("gone", 60000, 0, 7, usage.Counts{}),
		reportedBy("moved", 1000, 5000, 3, slow), reportedBy("steady", 0, 15000, 1, usage.Counts{Commands: 150}),
	})
	a := table.Applications[0]
	if got, want := fmt.Sprint(len(table.Proxies), a.Proxies, a.Commands, a.Failed, a.Owed, *a.HitRatio), "3 2 110 2 4 0.75"; got != want {
		t.Errorf("rows, proxies, rate, failures, debts and hits are %s, want %s", got, want)
	}
	if *a.P99 < 0.5 || *a.P99 > 1.05 {
		t.Errorf("the p99 is %v s", *a.P99)
	}
}

func TestLongListKeepsTheProxiesThatFail(t *testing.T) {
	var all []status.Reported
	for i := range status.MaxProxies + 4 {
		all = append(all, reportedBy(fmt.Sprint("web", i), 0, 5000, 0, usage.Counts{}))
	}
	table := tabulate(append(all, reportedBy("zzz", 0, 5000, 0, usage.Counts{Failed: 1})))
	hasFailing := slices.ContainsFunc(table.Proxies, func(p status.Proxy) bool { return p.Machine == "zzz" })
	if len(table.Proxies) != status.MaxProxies || table.Unlisted != 5 || !hasFailing || table.Applications[0].Proxies != status.MaxProxies+5 {
		t.Errorf("%d are listed, %d are not, and the failing one is listed: %v; %+v", len(table.Proxies), table.Unlisted, hasFailing, table.Applications)
	}
}
