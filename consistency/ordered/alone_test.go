package ordered

import (
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/test/simnet"
)

// Only a member without peers passes a barrier at once. Any other member may have lost the lead.
func TestOnlyALoneMemberReadsWithoutAReadIndex(t *testing.T) {
	for size, wantAtOnce := range map[int]bool{1: true, 2: false} {
		simnet.Run(t, fmt.Sprint(size), func(t *testing.T) {
			for _, m := range newTunedGroup(t, size, false, func(*member) {}).members {
				m.do(m.op(attune.Set, "k", "v"))
				time.Sleep(time.Millisecond)
				call, atOnce := &attune.Call{Deadline: time.Now().Add(opTimeout)}, false
				wait(call, func(c *attune.Call) bool {
					atOnce = m.Barrier(c)
					return atOnce
				})
				if call.Err != nil || atOnce != wantAtOnce {
					t.Errorf("one of %d members: the barrier has passed at once: %v, %v", size, atOnce, call.Err)
				}
			}
		})
	}
}
