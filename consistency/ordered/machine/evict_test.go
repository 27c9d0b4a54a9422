package machine

import (
	"fmt"
	"slices"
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
		l.Propose(false, func(entries []*Entry) bool {
			l.log = append(l.log, entries...)
			return true
		})
		l.apply()
	}
	if n := l.replica.Len(); n != 2000 {
		t.Errorf("%d items are left", n)
	}
}

// However large a batch is, the next one makes room for it.
func TestBulkEvictionKeepsUpWithLargeBatches(t *testing.T) {
	const limit = 4 << 20
	for _, c := range []struct{ batch, size int }{{2000, 100}, {4, 200 << 10}} {
		l := newLeader(t)
		l.replica.Resize(limit, 0)
		value := string(make([]byte, c.size))
		for round := range 30 {
			var ops []attune.Op
			for i := range c.batch {
				ops = append(ops, l.op(attune.Set, fmt.Sprint(round, "-", i), value))
			}
			l.decide(true, ops...)
			l.apply()
			if used := l.replica.Room.Usage(); used > int64(limit+2*c.batch*(c.size+150)) {
				t.Fatalf("%d bytes are used after %d batches of %d", used, round+1, c.batch)
			}
		}
	}
}

// Over an external backend an eviction frees an index entry, however large its value is.
func TestBulkEvictionBoundsTheIndexAlone(t *testing.T) {
	const limit, batch = 1 << 20, 500
	l := newLeaderOver(t, "pebble://"+t.TempDir())
	l.replica.Resize(limit, 0)
	value := string(make([]byte, 2000))
	for round := range 60 {
		var ops []attune.Op
		for i := range batch {
			ops = append(ops, l.op(attune.Set, fmt.Sprint(round, "-", i), value))
		}
		l.decide(true, ops...)
		l.apply()
	}
	if used := l.replica.Room.Usage(); used > limit+limit/8 {
		t.Errorf("the index takes %d bytes, with a limit of %d", used, limit)
	}
}

// The sweep takes all dead items in the batch in which the replica is full. Only live ones are left as victims.
func TestSweptItemsMakeRoom(t *testing.T) {
	const each = 20
	l := newLeader(t)
	for i := range 2 * each {
		if i == each {
			l.decide(true, attune.Op{Verb: attune.Flush})
		}
		l.decide(true, l.op(attune.Set, string(rune('A'+i)), "v"))
	}
	l.apply()
	l.replica.Resize(l.replica.Room.Usage()-1, 0)
	l.Begin(testTime)
	l.Sweep()
	l.Propose(true, func(entries []*Entry) bool {
		l.log = slices.Clone(entries)
		return true
	})
	l.apply()
	if n := l.replica.Len(); n != each {
		t.Errorf("%d items are left, want the %d live ones", n, each)
	}
}

// Commands wait for whole batches. So the removals after a flush come in small ones, which follow each other at once.
func TestSweepTakesSmallBatches(t *testing.T) {
	const items = 2 * sweepDense
	l := newLeader(t)
	for i := range items {
		l.decide(true, l.op(attune.Set, fmt.Sprint(i), "v"))
		l.apply()
	}
	l.decide(true, attune.Op{Verb: attune.Flush})
	l.apply()
	batch := func(sweep func()) {
		l.Begin(testTime)
		sweep()
		removals := l.Propose(true, func(entries []*Entry) bool {
			l.log = slices.Clone(entries)
			return true
		})
		if removals > sweepSlice {
			t.Fatalf("a batch has %d removals", removals)
		}
		l.apply()
	}
	batch(l.Sweep) // finds that the flushed items are dense
	before := l.replica.Len()
	for batch(l.Sweep); l.Due(testTime); {
		batch(l.ContinueSweep)
	}
	if removed := before - l.replica.Len(); removed != sweepDense {
		t.Errorf("a sweep has removed %d items, want %d", removed, sweepDense)
	}
}
