package group_test

import (
	"fmt"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/transport/wire"
)

// If only the link between two members fails, in one direction or both, both keep serving: a third
// one relays. Requests sent before the failure is detected succeed too, and the switch back causes
// no errors either.
func TestSimPartitionBetweenTwoMembers(t *testing.T) {
	for _, size := range []int{3, 5} {
		for way, name := range []string{"both ways", "to the leader", "from the leader"} {
			t.Run(fmt.Sprintf("%d controllers, %s", size, name), func(t *testing.T) {
				cryptotest.SetGlobalRandom(t, uint64(size+way))
				s := newSimOf(t, uint64(size+way), size, broken{})
				leader, other := s.roles(t)
				cut := func(is bool) {
					s.cut[[2]int{other.slot, leader.slot}] = is && way != 2
					s.cut[[2]int{leader.slot, other.slot}] = is && way != 1
				}
				elections := leader.core.Status().Terms
				last, failed, longest := s.now, 0, time.Duration(0)
				var ask func(read bool)
				ask = func(read bool) {
					other.do(simInput{verb: attune.Incr, key: "k1", read: read}, func(out simOutput) {
						if out.unknown || out.refused {
							failed++
						} else {
							longest, last = max(longest, s.now-last), s.now
						}
						s.after(5*time.Millisecond, func() { ask(!read) })
					})
				}
				ask(true)
				s.run(s.now + time.Second)
				cut(true)
				s.run(s.now + 10*time.Second)
				cut(false)
				s.run(s.now + 3*time.Second)
				longest = max(longest, s.now-last)
				if longest > 700*time.Millisecond || failed > 1 {
					t.Errorf("%s went %v without an answer, and failed %d times: %s", other.name(), longest, failed, s.describe())
				}
				if !leader.leads() || leader.core.Status().Terms != elections {
					t.Error("the leader has changed: " + s.describe())
				}
				relayed := s.capture(func(f *simFrame) bool { return f.Kind == wire.FrameRelayed })
				s.run(s.now + time.Second)
				if len(*relayed) != 0 {
					t.Error("a relay is used when none is needed")
				}
			})
		}
	}
}
