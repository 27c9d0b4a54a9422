package main

import (
	"math"
	"testing"
)

func TestHeapLimitGivesWayToLiveMemory(t *testing.T) {
	const wanted, container = 320 << 20, 400 << 20
	for _, c := range []struct{ live, most, want int64 }{
		{256 << 20, container, wanted},
		{320 << 20, container, (320 + 10 + 10 + 4 + 8) << 20},
		{640 << 20, container, container},
		{640 << 20, math.MaxInt64, (640 + 10 + 20 + 4 + 8) << 20},
	} {
		if got := (heapUse{live: c.live, scanned: 8 << 20, overhead: 10 << 20}).limit(wanted, c.most); got != c.want {
			t.Errorf("%d MiB are live: a limit of %d MiB, want %d", c.live>>20, got>>20, c.want>>20)
		}
	}
	if u := readHeapUse(); u.overhead <= 0 { // it panics if the runtime lacks a metric
		t.Errorf("%+v", u)
	}
}
