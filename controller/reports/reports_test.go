package reports

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/attunekv/attune/controller/telemetry"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/report/usage"
)

func add(s *Store, application string, machine int, counts usage.Counts, now time.Time) error {
	r := usage.Report{Machine: fmt.Sprint("web", machine), Version: fmt.Sprint("v", machine), Interval: 5000, Counts: counts}
	return s.Add(Sender{Application: application}, &r, now)
}

func TestReportsAge(t *testing.T) {
	var s Store
	now := time.Now()
	for _, failed := range []uint64{1, 10, 100, 1000} {
		now = now.Add(usage.Every)
		if err := add(&s, "shop", 1, usage.Counts{Failed: failed}, now); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		after    time.Duration
		failed   uint64
		interval status.Millis
	}{{0, 1110, 15000}, {Recent - time.Second, 1000, 5000}, {Recent, 0, 0}, {forgetAfter - time.Second, 0, 0}} {
		all := s.Proxies(now.Add(c.after))
		if len(all) != 1 || all[0].Recent.Failed != c.failed || all[0].Interval != c.interval || all[0].Age.Duration() != c.after {
			t.Errorf("after %v: %+v", c.after, all)
		}
		if failing := s.Failing(now.Add(c.after)); slices.Contains(failing, "shop") != (c.failed > 0) {
			t.Errorf("after %v, these fail: %v", c.after, failing)
		}
	}
	if left := s.Applications(now.Add(forgetAfter)); len(left) != 0 || s.proxies != 0 {
		t.Errorf("%v and %d proxies are not forgotten", left, s.proxies)
	}
}

func TestMadeUpProxiesKeepNoOtherApplicationOut(t *testing.T) {
	var s Store
	now := time.Now()
	for i := range status.MaxProxies + 10 {
		err := add(&s, "flood", i, usage.Counts{}, now)
		if errors.Is(err, ErrFull) != (i >= status.MaxProxies) {
			t.Fatalf("proxy %d: %v", i, err)
		}
	}
	for i := range 20 {
		if err := add(&s, "shop", i, usage.Counts{}, now); err != nil {
			t.Fatal(err)
		}
		_ = add(&s, "flood", -1-i, usage.Counts{}, now) // the counts below show whether it has taken a place
	}
	if shop, all := len(s.applications["shop"].proxies), len(s.Proxies(now)); shop != 20 || all != status.MaxProxies {
		t.Errorf("shop has %d of %d proxies", shop, all)
	}
	if err := add(&s, "flood", -100, usage.Counts{}, now.Add(Recent)); err != nil {
		t.Errorf("a new proxy does not replace a silent one: %v", err)
	}
}

func TestLargestReportsFitIntoAStatus(t *testing.T) {
	const most = 1 << 40
	var s Store
	long, now := strings.Repeat("x", 100), time.Now()
	r := usage.Report{Version: usage.Text(long), Interval: usage.MaxInterval.Milliseconds(), Owed: most,
		Commands: most, Failed: most, Hits: most, Misses: most, Cached: most, Took: 1<<64/recentReports - 1}
	for i := range r.Latencies {
		r.Latencies[i] = most
	}
	from := Sender{Application: long[:32], User: long[:36], Address: long[:45], Issued: now}
	for i := range recentReports * status.MaxProxies {
		r.Source = usage.Source{Machine: usage.Text(fmt.Sprint(i/recentReports, long)), Listen: usage.Text(long)}
		if err := s.Add(from, &r, now); err != nil {
			t.Fatal(err)
		}
	}
	if encoded, err := json.Marshal(status.Controller{Proxies: s.Proxies(now)}); err != nil || len(encoded) > status.MaxEncoded {
		t.Errorf("the status has %d bytes: %v", len(encoded), err)
	}
}

func TestProxiesAddNoSeries(t *testing.T) {
	count := func(proxies int) int {
		var s Store
		for i := range proxies {
			if err := add(&s, "shop", i, usage.Counts{Commands: 1}, time.Now()); err != nil {
				t.Fatal(err)
			}
		}
		out := make(chan prometheus.Metric, 100*proxies)
		s.Collect(telemetry.NewScrape(out), nil, time.Now())
		return len(out)
	}
	if one, many := count(1), count(1000); one == 0 || many != one {
		t.Errorf("one proxy makes %d metrics, and a thousand %d", one, many)
	}
}
