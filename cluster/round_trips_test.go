package cluster

import (
	"maps"
	"testing"
	"time"
)

func FuzzRoundTrips(f *testing.F) {
	valid := appendRoundTrips(nil, map[uint64]RoundTrip{7: {time.Millisecond, time.Second}})
	f.Add(valid)
	f.Add(valid[:len(valid)-1])
	f.Add(appendRoundTrips(nil, map[uint64]RoundTrip{7: {time.Hour, -time.Second}}))
	f.Fuzz(func(t *testing.T, body []byte) {
		trips := parseRoundTrips(body)
		for _, trip := range trips {
			if min(trip.Fastest, trip.Median) < 0 || max(trip.Fastest, trip.Median) > longestRoundTrip {
				t.Errorf("out of range: %v", trip)
			}
		}
		if again := parseRoundTrips(appendRoundTrips(nil, trips)); !maps.Equal(again, trips) {
			t.Errorf("%v has become %v", trips, again)
		}
	})
}
