package gossip

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune"
)

// TestRollingRestartWithTouches replaces one controller after the other, without data on disk, while
// items are touched. A touch carries no value, and may arrive before it: each new controller must
// have all values itself, as those of its peers go next.
func TestRollingRestartWithTouches(t *testing.T) {
	bothSites(t, nil, func(t *testing.T, g *sites) {
		const keys = 300
		for i := range keys {
			g.list[0].must(attune.Stored, g.list[0].op(attune.Set, fmt.Sprint(i), "value"))
		}
		g.equal()
		touches := 0
		for i, s := range g.list {
			other := g.list[(i+1)%len(g.list)]
			ctx, stop := context.WithCancel(t.Context())
			var touching sync.WaitGroup
			touching.Go(func() {
				for ; ctx.Err() == nil; touches++ {
					touch := other.op(attune.Touch, fmt.Sprint(touches%keys), "")
					touch.Exptime = 1000 + int64(touches%7)
					other.do(touch)
					time.Sleep(50 * time.Microsecond)
				}
			})
			g.stop(s)
			g.start(s)
			stop()
			touching.Wait()
			for key := range keys { // without read repair, which would hide a missing value
				if _, err := s.replica.Get(t.Context(), s.key(fmt.Sprint(key)), nil, false); err != nil {
					t.Errorf("%s lacks the value of %d: %v", s.o.Node, key, err)
				}
			}
		}
		for i := range keys {
			g.all(fmt.Sprint(i), "value")
		}
	})
}
