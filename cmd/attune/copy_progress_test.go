package main

import (
	"testing"
	"time"
)

func TestProgressLines(t *testing.T) {
	t.Parallel()
	for want, p := range map[string]copyProgress{
		"copied 0 of 1000 items (0%)":                               {Items: 1000},
		"copied 200 of 1000 items (20%), 100/s, about 8s left":      {Items: 1000, Copied: 200},
		"copied 20 of about 100 items (20%), 10/s, about 8s left":   {Items: 1000, Copied: 20, Skipped: 180},
		"copied 1100 items; finishing with those that have changed": {Items: 1000, Copied: 1100},
		"copied 200 items, 100/s":                                   {Copied: 200},
	} {
		var meter progressMeter
		now := time.Now()
		meter.observe(copyProgress{}, now.Add(-time.Minute)) // the new shards open
		meter.observe(copyProgress{}, now.Add(-2*time.Second))
		meter.observe(p, now)
		if got := meter.line(p, now); got != want {
			t.Errorf("%+v: %q, want %q", p, got, want)
		}
	}
}
