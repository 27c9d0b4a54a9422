package controller

import (
	"log/slog"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/memcached_exporter/pkg/exporter"
)

// TestMemcachedExporter scrapes a controller with the exporter that watches
// memcached: it is up, and no figure is told twice, which would fail the scrape.
func TestMemcachedExporter(t *testing.T) {
	t.Parallel()
	n := start(t, testConfig(t))
	c := dial(t, n)
	scrape := func() map[string]float64 {
		t.Helper()
		r := prometheus.NewPedanticRegistry()
		r.MustRegister(exporter.New(n.Addrs()[0], patience, slog.New(slog.DiscardHandler), nil, true))
		families, err := r.Gather()
		if err != nil {
			t.Fatal(err)
		}
		got := make(map[string]float64)
		for _, f := range families {
			for _, m := range f.GetMetric() {
				name := f.GetName()
				for _, l := range m.GetLabel() {
					name += " " + l.GetValue()
				}
				got[name] = m.GetGauge().GetValue() + m.GetCounter().GetValue()
			}
		}
		return got
	}
	if got := scrape(); got["memcached_up"] != 1 || got["memcached_current_items"] != 0 {
		t.Errorf("empty: %v", got)
	}
	c.ask("set a 0 0 1\r\n1\r\nset b 0 0 1\r\n1\r\nget a none\r\nincr b 1\r\n", "STORED\r\nSTORED\r\nVALUE a 0 1\r\n1\r\nEND\r\n2\r\n")
	got := scrape()
	for name, want := range map[string]float64{
		"memcached_up": 1, "memcached_current_items": 2, "memcached_commands_total get hit": 1, "memcached_commands_total get miss": 1,
		"memcached_commands_total set hit": 2, "memcached_slab_current_items 1": 2, "memcached_slab_commands_total incr 1 hit": 1,
		"memcached_max_connections": 10000,
	} {
		if v, ok := got[name]; !ok || v != want {
			t.Errorf("%s: %v, want %v", name, v, want)
		}
	}
	if got["memcached_slab_mem_requested_bytes 1"] <= 0 {
		t.Errorf("no memory requested: %v", got)
	}
}
