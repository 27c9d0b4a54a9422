package faults

import (
	"testing"
	"time"

	"github.com/attunekv/attune/internal/tests/attunetest"
	"github.com/attunekv/attune/internal/tools/history"
)

// Many connections on all controllers increment one key.
func TestOneHotCounter(t *testing.T) {
	onlyLong(t)
	const key = "hot"
	levels(t, func(t *testing.T, level string) {
		lasts := pick(time.Second, 10*time.Second)
		counting(t, scenario{
			ClusterOptions: attunetest.ClusterOptions{Level: level},
			workload:       history.Increments(key),
			clients:        256,
			pause:          time.Nanosecond,
			faults: func(s *stage) {
				begin, from := s.rec.Answered(), s.rec.Now()
				pause(s.t, lasts)
				seconds := float64(s.rec.Now()-from) / 1e9
				t.Logf("%.0f increments a second, with the clients on this machine", float64(s.rec.Answered()-begin)/seconds)
			},
		}, key)
	}, linearizable, sequential)
}
