package machine

import (
	"fmt"
	"testing"

	"github.com/attunekv/attune"
)

// A leader that starts among flushed items removes all of them without writes, though the first part of
// its index has none.
func TestSweepGoesOnAfterARestart(t *testing.T) {
	l := newLeader(t)
	write := func(prefix string, n int) {
		for i := range n {
			l.decide(true, l.op(attune.Set, fmt.Sprint(prefix, i), "v"))
			l.apply()
		}
	}
	write("flushed", 5)
	l.decide(true, l.op(attune.Flush, "", ""))
	write("live", 2000)

	restarted := New(l.replica, l.machine.log)
	restarted.State = l.machine.State
	l.Decider = NewDecider(restarted, l.Rules)
	for now := int64(testTime + ClockGrain); l.Due(now); now += ClockGrain {
		if now > testTime+1000*ClockGrain {
			t.Fatal("the sweep does not end")
		}
		l.Begin(now)
		l.Sweep()
		l.Propose(false, func(entries []Entry) bool {
			l.log = append(l.log, entries...)
			return true
		})
		l.apply()
	}
	if n := l.replica.Len(); n != 2000 {
		t.Errorf("%d items are left", n)
	}
}
