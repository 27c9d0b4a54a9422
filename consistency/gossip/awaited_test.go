package gossip

import (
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
	t.Parallel()
	bothSites(t, nil, func(t *testing.T, g *sites) {
		const keys = 300
		for i := range keys {
			g.list[0].must(attune.Stored, g.list[0].op(attune.Set, fmt.Sprint(i), "value"))
		}
		g.equal()
		var mu sync.Mutex // held during a touch
		at := 0           // which controller the touches go to
		stop, done := make(chan struct{}), make(chan struct{})
		go func() {
			defer close(done)
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				default:
				}
				mu.Lock()
				s := g.list[at]
				touch := s.op(attune.Touch, fmt.Sprint(i%keys), "")
				touch.Exptime = 1000 + int64(i%7)
				s.try(time.Second, touch)
				mu.Unlock()
				time.Sleep(50 * time.Microsecond)
			}
		}()
		for i, s := range g.list {
			mu.Lock()
			at = (i + 1) % len(g.list)
			mu.Unlock()
			g.stop(s)
			g.start(s)
		}
		close(stop)
		<-done
		for i := range keys {
			g.all(fmt.Sprint(i), "value")
		}
	})
}
