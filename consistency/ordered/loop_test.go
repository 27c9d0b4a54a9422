package ordered

import (
	"testing"
	"testing/synctest"

	"github.com/attunekv/attune/consistency/ordered/relay"
	"github.com/attunekv/attune/internal/resource/budget"
)

func TestGroupsShareOneInbox(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const groups, size, limit = 8, 100 << 10, 1 << 20
		b := budget.New(0)
		for range groups {
			b.AddShard()
		}
		inbox := &b.Inbox
		inbox.SetLimit(limit)
		var loops []*loop
		for range groups {
			l := newLoop(inbox)
			loops = append(loops, l)
			go func() {
				for range 100 {
					l.frame(relay.Frame{Body: make([]byte, size)})
				}
			}()
			synctest.Wait()
		}
		if used := inbox.Used(); used > limit+groups*size {
			t.Errorf("%d bytes are queued, with a limit of %d", used, limit)
		}
		last := loops[groups-1]
		for turn := range 3 { // while all other groups are stuck
			last.frame(relay.Frame{Body: []byte("heartbeat")})
			var in input
			last.take(&in)
			if len(in.frames) != 2 {
				t.Errorf("turn %d has %d frames, want a value and a heartbeat", turn, len(in.frames))
			}
			last.release(in.bytes)
			synctest.Wait()
		}
		for _, l := range loops {
			l.refuseInput()
		}
		synctest.Wait()
		if used := inbox.Used(); used != 0 {
			t.Errorf("%d bytes are left", used)
		}
	})
}
