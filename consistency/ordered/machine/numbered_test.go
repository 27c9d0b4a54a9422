package machine

import (
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/report/failure"
)

// newLeaderWithReceipts returns a leader that has all receipts since the first second of its clock.
func newLeaderWithReceipts(t *testing.T) *leader {
	l := newLeader(t)
	l.machine.Receipts.SetLimit(1 << 20)
	l.machine.Receipts.SetTime(time.Second)
	return l
}

// attempt decides ops that were first sent at a time, with numbers from first on, and returns their results. It does not
// apply them.
func (l *leader) attempt(firstSent time.Duration, first attune.WriteID, ops ...attune.Op) []attune.Result {
	const span = 10 * time.Second
	for i := range ops {
		ops[i].Attempt = attune.Attempt{ID: first, Span: uint32(span.Milliseconds())}
		ops[i].Attempt.ID.Position += uint32(i)
	}
	results := make([]attune.Result, len(ops))
	l.Begin(testTime)
	l.DecideOnce(ops, results, nil, firstSent+span)
	l.Propose(true, func(entries []*Entry) bool {
		l.log = append(l.log, entries...)
		return true
	})
	return results
}

func number(slot uint64, round, position uint32) attune.WriteID {
	return attune.WriteID{Slot: slot, Round: round, Position: position}
}

func TestRepeatedWritesGetTheirFirstResults(t *testing.T) {
	l := newLeaderWithReceipts(t)
	l.decide(true, l.op(attune.Set, "n", "0"), l.op(attune.Set, "k", "v"), l.op(attune.Set, "g", "value"))
	gat := l.op(attune.Get, "g", "")
	gat.Mode = attune.WantValue | attune.Retime
	ops := []attune.Op{l.op(attune.Add, "k", "w"), l.op(attune.Delete, "k", ""), l.op(attune.Incr, "n", ""), gat, l.op(attune.Incr, "n", "")}
	l.attempt(time.Minute, number(7, 1, 1), ops[:4]...)
	if !l.MustWait(ops) {
		t.Error("a second attempt does not wait for the first")
	}
	l.apply()
	for range 2 {
		res := l.attempt(time.Minute, number(7, 1, 1), ops...)
		l.apply()
		if res[0].Status != attune.NotStored || res[1].Status != attune.Deleted || res[2].Number != 1 || string(res[3].Item.Value) != "value" || res[4].Number != 2 {
			t.Errorf("%+v", res)
		}
	}
	other := l.op(attune.Get, "n", "")
	other.Mode = gat.Mode
	if res := l.attempt(time.Minute, number(7, 1, 4), other); res[0].Err != failure.NoReceipt {
		t.Errorf("a gat of another key gets %+v", res)
	}
	l.decide(true, l.op(attune.Set, "g", "other"))
	if res := l.attempt(time.Minute, number(7, 1, 4), gat); res[0].Err != failure.NoReceipt {
		t.Errorf("a gat whose value is gone gets %+v", res)
	}
	l.attempt(time.Minute, number(7, 2, 9), ops[2])
	l.apply()
	for _, overtaken := range []attune.WriteID{number(7, 1, 3), number(7, 1, 99), number(7, 2, 3)} {
		if res := l.attempt(time.Minute, overtaken, ops[2]); res[0].Err != failure.NoReceipt {
			t.Errorf("%v, which was overtaken, gets %+v", overtaken, res)
		}
	}
	l.apply()
	if l.read(t, "n") != "3" || l.read(t, "k") != "" || len(l.busySlots) > 0 || l.Replayed != 9 {
		t.Errorf("n is %q, k is %q, %d slots are busy, and %d writes were replayed", l.read(t, "n"), l.read(t, "k"), len(l.busySlots), l.Replayed)
	}
}

// The attempt may be the first, and arrive after a second one was executed.
func TestLeaderRefusesWritesThatAreOlderThanItsReceipts(t *testing.T) {
	for name, loseSlot := range map[string]func(l *leader){
		"snapshot": func(l *leader) {
			if err := l.machine.Restore(99, 1, l.machine.State.Encode(nil)); err != nil {
				t.Fatal(err)
			}
		},
		"memory": func(l *leader) {
			l.machine.Receipts.SetLimit(0)
			for slot := range uint64(2) {
				l.attempt(time.Hour, number(100+slot, 1, 1), l.op(attune.Delete, "k", ""))
				l.apply()
			}
		},
	} {
		l := newLeaderWithReceipts(t)
		l.decide(true, l.op(attune.Set, "n", "0"))
		incr := l.op(attune.Incr, "n", "")
		l.attempt(2*time.Second, number(7, 1, 1), incr)
		l.apply()
		loseSlot(l)
		for range 2 {
			if res := l.attempt(2*time.Second, number(7, 1, 1), incr); res[0].Err != failure.NoReceipt {
				t.Errorf("%s: a repeated write gets %+v", name, res)
			}
			l.machine.Receipts.SetTime(3 * time.Second)
		}
		if res := l.attempt(4*time.Second, number(7, 2, 1), incr); res[0].Number != 2 {
			t.Errorf("%s: a new write gets %+v", name, res)
		}
	}
}

func TestReceiptsAreBounded(t *testing.T) {
	const limit = 20 * slotBytes
	l := newLeaderWithReceipts(t)
	table := &l.machine.Receipts
	table.SetLimit(limit)
	for i := range uint32(1000) {
		now := time.Duration(2+i) * time.Second
		for _, id := range []attune.WriteID{number(1, 1+i, 1), number(2+uint64(i), 1, 1)} {
			if res := l.attempt(now, id, l.op(attune.Delete, "k", "")); res[0].Status != attune.NotFound {
				t.Fatalf("%v gets %+v", id, res)
			}
			l.apply()
		}
		table.SetTime(now)
		if slots := len(table.young) + len(table.old); slots > 22 || table.Bytes() > limit+4*slotBytes || table.Bytes() < slots*slotBytes {
			t.Fatalf("%d slots take %d bytes", slots, table.Bytes())
		}
	}
}

// The next leader may have only the first entries of a batch. It executes exactly the other writes.
func TestEachEntryHasTheReceiptsOfItsChanges(t *testing.T) {
	value := strings.Repeat("v", MaxEntryBytes)
	for committed := range 4 {
		l := newLeaderWithReceipts(t)
		l.decide(true, l.op(attune.Set, "a", "0"), l.op(attune.Set, "b", "0"), l.op(attune.Set, "c", "0"))
		l.apply()
		incr := func(key string) attune.Op { return l.op(attune.Incr, key, "") }
		ops := []attune.Op{incr("a"), l.op(attune.Add, "first", value), incr("b"), incr("a"), l.op(attune.Add, "second", value), l.op(attune.Add, "a", "v"), incr("c")}
		l.attempt(time.Minute, number(7, 1, 1), ops...)
		if len(l.log) != 3 {
			t.Fatalf("the batch has %d entries", len(l.log))
		}
		l.log = l.log[:committed]
		l.apply()
		l.Reset()
		res := l.attempt(time.Minute, number(7, 1, 1), ops...)
		l.apply()
		stored := res[1].Status == attune.Stored && res[4].Status == attune.Stored && res[5].Status == attune.NotStored
		if counts := l.read(t, "a") + l.read(t, "b") + l.read(t, "c"); counts != "211" || !stored || res[3].Number != 2 {
			t.Errorf("after %d entries, the counters are %s, and the results %+.20v", committed, counts, res)
		}
	}
}

func TestRejectedProposalLeavesNoSlotBusy(t *testing.T) {
	l := newLeaderWithReceipts(t)
	ops := []attune.Op{l.op(attune.Set, "k", "v")}
	ops[0].Attempt.ID = number(7, 1, 1)
	l.Begin(testTime)
	l.DecideOnce(ops, make([]attune.Result, 1), nil, time.Minute)
	l.Propose(true, func([]*Entry) bool { return false })
	if l.MustWait(ops) {
		t.Error("the write waits for an entry that does not exist")
	}
}
