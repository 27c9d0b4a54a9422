package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

func TestSimWrongClockIsNamed(t *testing.T) {
	for _, s := range []shape{{controllers: 3}, {controllers: 3, shards: 2}} {
		t.Run(fmt.Sprint("shards ", max(s.shards, 1)), func(t *testing.T) {
			everyLevel(t, outerLevels, s, func(w *world) {
				time.Sleep(10 * time.Second)
				if warnings := w.warningsWith("its clock"); len(warnings) > 0 {
					w.t.Errorf("with equal clocks, show warns %v", warnings)
				}
				offset, text := 10*time.Minute, "its clock is 10m0s ahead"
				if w.gossips() { // a controller that is ahead is not ready there
					offset, text = -offset, "its clock is 10m0s behind"
				}
				w.shiftClock(w.n(2), offset)
				time.Sleep(10 * time.Second)
				warnings := w.warningsWith("its clock")
				if len(warnings) != 1 || len(w.warningsWith(text)) != 1 || !slices.Equal(warnings[0].Controllers, []string{"n2"}) {
					w.t.Errorf("show warns %v", warnings)
				}
				for m, want := range map[*machine]time.Duration{w.n(1): 0, w.n(2): offset} {
					if ahead := w.metric(m, "attune_clock_ahead_seconds", ""); ahead != int(want.Seconds()) {
						w.t.Errorf("%v is %d s ahead by its metric", m, ahead)
					}
				}
			})
		})
	}
}
