package gossip

import (
	"slices"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency/gossip/roster"
)

func TestStopsKeepTheirAgeAtAPeer(t *testing.T) {
	frame := appendStops(nil, []roster.Stop{{ID: 7, Name: "n7", Since: time.Hour}}, 3*time.Hour)
	want := []roster.Stop{{ID: 7, Name: "n7", Since: -2 * time.Hour}}
	if got := parseStops(frame, 0); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	for n := range frame {
		if got := parseStops(frame[:n], 0); got != nil {
			t.Errorf("the first %d bytes give %v", n, got)
		}
	}
	if got := parseStops(appendStops(nil, make([]roster.Stop, roster.MaxStopped+1), 0), 0); got != nil {
		t.Errorf("%d members are accepted", len(got))
	}
}
