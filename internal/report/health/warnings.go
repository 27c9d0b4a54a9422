package health

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/attunekv/attune/internal/report/status"
)

// Warning is something that an operator should know, and that does not make the cluster degraded.
type Warning struct {
	Controllers []string `json:"controllers"`
	Text        string   `json:"text"`
	Lines       []string `json:"lines,omitempty"` // for the configuration file
}

// String returns the warning for a terminal, without a final newline.
func (w Warning) String() string {
	head := "at " + strings.Join(w.Controllers, ", ") + ": " + w.Text
	return strings.Join(append([]string{head}, w.Lines...), "\n    ")
}

var warningKinds = []status.TroubleKind{status.SettingsOutdated, status.CertificateExpires, status.RecentLoss, status.WrongClock, status.FarLeader, status.LoginsFail, status.ApplicationFails}

// maxClockDifference is half of the default max-skew. The alert AttuneWrongClock has the same number.
const maxClockDifference = 2500 * time.Millisecond

// wrongClock returns the warning about a controller's wall clock, or "".
func wrongClock(ahead time.Duration) string {
	if ahead.Abs() <= maxClockDifference {
		return ""
	}
	side := "ahead of"
	if ahead < 0 {
		side = "behind"
	}
	return fmt.Sprintf("its clock is %v %s the median of all controllers, so items may expire at the wrong time: set the clock, as by NTP", ahead.Abs().Round(time.Second), side)
}

// collectWarnings lists each warning once, with all controllers that have it.
func (s *judgement) collectWarnings() {
	for _, t := range s.Troubles {
		if !slices.Contains(warningKinds, t.Kind) {
			continue
		}
		i := slices.IndexFunc(s.Warnings, func(w Warning) bool { return w.Text == t.Detail && slices.Equal(w.Lines, t.Lines) })
		if i < 0 {
			i = len(s.Warnings)
			s.Warnings = append(s.Warnings, Warning{Text: t.Detail, Lines: t.Lines})
		}
		s.Warnings[i].Controllers = append(s.Warnings[i].Controllers, t.Controller)
	}
	s.warnOfSmallestLimit()
	if why := s.shards().ChangeWaits; why != "" {
		s.Warnings = append(s.Warnings, Warning{Controllers: []string{s.Own.Name}, Text: "a migration waits, as " + why})
	}
}

// warnOfSmallestLimit names the memory-limit that applies, if those of the controllers differ.
func (s *judgement) warnOfSmallestLimit() {
	byLimit := make(map[int64][]string)
	for _, r := range s.Rooms {
		if r.Limit == status.MemoryLimit {
			limit := cmp.Or(r.Size, math.MaxInt64)
			byLimit[limit] = append(byLimit[limit], r.Controller)
		}
	}
	if len(byLimit) < 2 {
		return
	}
	least, where := slices.Min(slices.Collect(maps.Keys(byLimit))), "all controllers"
	if s.Own.Sharded {
		where = "all copies of the shards that are stored there"
	}
	text := fmt.Sprintf("the memory-limit of %dMiB is the smallest, so it applies to %s: give all controllers the same limit", least>>20, where)
	s.Warnings = append(s.Warnings, Warning{Controllers: slices.Sorted(slices.Values(byLimit[least])), Text: text})
}
