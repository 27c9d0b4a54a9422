package main

import "testing"

func TestMemoryLine(t *testing.T) {
	stats := map[string]string{"hot_bytes": "1048576"}
	if got := memoryLine(stats); got != "" {
		t.Errorf("of a release without the figures: %q", got)
	}
	stats["item_memory_bytes"], stats["buffer_bytes_log"], stats["buffer_bytes_peers"] = "3145728", "524288", "100"
	if got, want := memoryLine(stats), "memory in MiB: items 3.0, hot-cache 1.0, log 0.5\n"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestStayLine(t *testing.T) {
	for ms, want := range map[string]string{
		"":       "",
		"850":    "The cache is full: at present an unused item stays for about 850ms.\n",
		"754321": "The cache is full: at present an unused item stays for about 12m34s.\n",
	} {
		if got := stayLine(map[string]string{"unused_item_stay_ms": ms}); got != want {
			t.Errorf("%q: got %q, want %q", ms, got, want)
		}
	}
}
