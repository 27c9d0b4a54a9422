package view

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/report/status"
)

// A controller of an earlier release may have any zone.
func TestShowShardsHasNoEscapes(t *testing.T) {
	t.Parallel()
	var p placement
	if err := json.Unmarshal([]byte(`{"controllers": [{"controller": "n1", "zone": "a\u001b[2J\r\nb"}]}`), &p); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	if err := p.Print(&out); err != nil || !strings.Contains(out.String(), "a\ufffd[2J\ufffd\ufffdb") {
		t.Errorf("%q, %v", &out, err)
	}
}

func TestShowWarnsOfFewerCopies(t *testing.T) {
	s := &clusterState{own: &status.Summary{Name: "n1", CopiesWarning: "the reason"}}
	var out strings.Builder
	s.text(&out)
	if !strings.Contains(out.String(), "FEWER COPIES THAN IT SEEMS at n1: the reason\n") {
		t.Error(out.String())
	}
}

func TestShowHasRoundTripsAndMemoryLimits(t *testing.T) {
	members := []status.Member{{Name: "n1"}, {Name: "n2", RoundTrip: 250 * time.Microsecond}, {Name: "n3", RoundTrip: 81 * time.Millisecond}}
	rooms := []status.Room{
		{Controller: "n1", Limit: status.MemoryLimit, Size: 1 << 30},
		{Controller: "n2", Limit: status.ServersLimit, Size: 1 << 30},
		{Controller: "n2", Limit: status.MemoryLimit, Size: 64 << 20},
	}
	var out strings.Builder
	newClusterState(&status.Cluster{Own: status.Summary{Name: "n1", Members: members}, Rooms: rooms}, nil).text(&out)
	if !regexp.MustCompile(`ROUND-TRIP +MEMORY-LIMIT\nn1 .* - +1024MiB\nn2 .* 0.25ms +64MiB\nn3 .* 81ms +-\n`).MatchString(out.String()) {
		t.Error(out.String())
	}
}

func TestTraffic(t *testing.T) {
	now := time.Now()
	for name, c := range map[string]struct {
		was, is counters
		want    []string
	}{
		"the first time": {counters{}, counters{now, 10, 100, 50, 25}, []string{"n1", "10", "50.0 %"}},
		"since then":     {counters{now.Add(-2 * time.Second), 10, 100, 50, 25}, counters{now, 12, 300, 60, 26}, []string{"n1", "100", "10.0 %"}},
		"no gets":        {counters{now.Add(-2 * time.Second), 10, 100, 50, 25}, counters{now, 12, 300, 50, 25}, []string{"n1", "100", "-"}},
		"restarted":      {counters{now.Add(-2 * time.Second), 10, 100, 50, 25}, counters{now, 1, 7, 4, 4}, []string{"n1", "7", "100.0 %"}},
	} {
		tr := traffic{Name: "n1"}
		tr.between(c.was, c.is)
		if got := tr.row(); !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
