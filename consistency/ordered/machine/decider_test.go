package machine

import (
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"
	"weak"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

// leader is a Decider whose entries are applied when a test says so.
type leader struct {
	*Decider
	log []*Entry // proposed, and not applied
}

const testTime = Epoch + 1000

func newLeader(t *testing.T) *leader { return newLeaderOver(t, "embedded") }

func newLeaderOver(t *testing.T, spec string) *leader {
	backend, err := kvadapter.Open(spec)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { backend.Close() })
	m := New(replica.Open(replica.Options{Backend: backend, Gen: 1, Seed: 1}), zap.NewNop())
	t.Cleanup(func() { m.Replica.Queue().Close() })
	return &leader{Decider: NewDecider(m, Rules{})}
}

func (l *leader) op(verb attune.Verb, key, value string) attune.Op {
	return attune.Op{Verb: verb, Key: attune.Key{Text: []byte(key), Hash: l.replica.Hash([]byte(key))}, Value: []byte(value), Delta: 1}
}

// decide decides a batch, which the log takes or drops, and returns the result of its last op.
func (l *leader) decide(taken bool, ops ...attune.Op) (res attune.Result) {
	l.Begin(testTime)
	results := make([]attune.Result, len(ops))
	l.Decide(ops, results, nil)
	if len(ops) > 0 {
		res = results[len(ops)-1]
	}
	l.Propose(true, func(entries []*Entry) bool {
		if taken {
			l.log = append(l.log, entries...)
		}
		return taken
	})
	return res
}

func (l *leader) apply() {
	for _, e := range l.log {
		l.machine.Apply(l.machine.State.Applied+1, 1, e.Data)
		l.Applied(e)
	}
	l.log = nil
}

// Ops are decided on the changes before them, applied or not, and the increments of a batch share a record.
func TestDecisionsBuildOnPendingChanges(t *testing.T) {
	l := newLeader(t)
	l.decide(true, l.op(attune.Set, "n", "0"), l.op(attune.Set, "p1", "v"))
	if res := l.decide(true, slices.Repeat([]attune.Op{l.op(attune.Incr, "n", "")}, 256)...); res.Number != 256 || len(l.log[1].Data) > 100 {
		t.Errorf("counted to %d, in %d bytes", res.Number, len(l.log[1].Data))
	}
	l.decide(true, l.op(attune.Flush, "p", ""))
	if res := l.decide(true, l.op(attune.Add, "p1", "w")); res.Status != attune.Stored {
		t.Errorf("add after a pending flush: %+v", res)
	}
	l.apply()
	if l.machine.Refused != 0 || len(l.overlay) != 0 || len(l.prefixes) != 0 {
		t.Errorf("%d changes did not hold; %d, and %d flushes, are still pending", l.machine.Refused, len(l.overlay), len(l.prefixes))
	}
	if res := l.decide(true, l.op(attune.Incr, "n", "")); res.Number != 257 {
		t.Errorf("after they were applied: %+v", res)
	}
}

// A flush that is not in the log hides nothing.
func TestADroppedBatchLeavesNothingBehind(t *testing.T) {
	l := newLeader(t)
	l.decide(true, l.op(attune.Set, "k", "1"))
	l.decide(false, l.op(attune.Incr, "k", ""), attune.Op{Verb: attune.Flush}, l.op(attune.Flush, "k", ""), attune.Op{Verb: attune.Flush, Exptime: 5})
	if res := l.decide(true, l.op(attune.Incr, "k", "")); res.Number != 2 || l.FlushPending() {
		t.Errorf("%+v; a flush is pending: %v", res, l.FlushPending())
	}
}

// A new version exceeds all earlier ones, even those issued by a clock that was far ahead.
func TestVersionsGrowRegardlessOfTheClock(t *testing.T) {
	l := newLeader(t)
	if v := l.nextVersion(testTime); v != 1000<<versionShift {
		t.Errorf("%d by the clock", v)
	}
	l.machine.State.Version = 1<<60 + 7 // of an earlier release
	if v := l.nextVersion(testTime); v != 1<<60+versionStep {
		t.Errorf("%d after one that is applied", v)
	}
	l.machine.State.Version = 5
	if v := l.nextVersion(testTime); v != 1<<60+2*versionStep {
		t.Errorf("%d after one that was issued", v)
	}
}

// An absolute exptime refers to the clients' wall clocks, which may be far from the log clock: the
// remaining time counts. Relative exptimes need no clock.
func TestExptimeThatIsUnixTime(t *testing.T) {
	const wall = 1_800_000_000_000
	for _, ahead := range []int64{0, 3_600_000, -86_400_000, 499, -499} {
		c := &Decider{Wall: func() int64 { return wall }}
		now := int64(wall) + ahead
		if got, want := c.exptime(wall/1000+100, now), now/1000+100; got != want && got != want+1 {
			t.Errorf("log %d ms ahead: %d, want %d", ahead, got, want)
		}
		if got := c.exptime(wall/1000-100, now); got >= now/1000 {
			t.Errorf("log %d ms ahead: a past exptime became %d, and now is %d", ahead, got, now/1000)
		}
		for _, as := range []int64{-1, 0, 1, longestTTL} {
			if got := c.exptime(as, now); got != as {
				t.Errorf("%d became %d", as, got)
			}
		}
		if got := c.exptime(longestTTL+1, now); got <= longestTTL {
			t.Errorf("1970 became %d, which is a number of seconds", got)
		}
		if got := c.exptime(math.MaxInt64, now); got < now/1000 {
			t.Errorf("never became %d", got)
		}
	}
}

// The key of a forwarded op points into its frame, which may take megabytes, in each of many shards.
func TestDeciderKeepsNoFrameAlive(t *testing.T) {
	for _, taken := range []bool{true, false} {
		l := newLeader(t)
		frame := make([]byte, 1<<20)
		alive := weak.Make(&frame[0])
		l.decide(taken, attune.Op{Verb: attune.Set, Key: attune.Key{Text: frame[:1], Hash: l.replica.Hash(frame[:1])}, Value: frame[1:]})
		runtime.GC()
		if alive.Value() != nil {
			t.Errorf("taken by the log: %t; the frame is still in memory", taken)
		}
		l.apply()
	}
}

// A batch may be decided before the log has copied the one before it, whose memory is then reused.
func TestResultOutlastsTheBufferOfAPendingEntry(t *testing.T) {
	l, value := newLeader(t), strings.Repeat("v", large)
	l.decide(true, l.op(attune.Set, "k", value))
	gat := l.op(attune.Get, "k", "")
	gat.Mode = attune.WantValue
	res := l.decide(true, gat)
	clear(l.log[0].Data)
	if string(res.Item.Value) != value {
		t.Errorf("the result has %.20q", res.Item.Value)
	}
}

// Both leaders decide at the same time by their clocks, so only the log can tell the second where to continue.
func TestFencingTokenGrowsAcrossLeaders(t *testing.T) {
	first, second := newLeader(t), newLeader(t)
	before := first.decide(true, first.op(attune.Add, "lock", "1"))
	first.decide(true, first.op(attune.Delete, "lock", ""))
	for i, e := range first.log {
		second.machine.Apply(uint64(i+1), 1, e.Data)
	}
	after := second.decide(true, second.op(attune.Add, "lock", "1"))
	if after.Status != attune.Stored || after.Item.CAS <= before.Item.CAS {
		t.Errorf("%v with token %d after %d", after.Status, after.Item.CAS, before.Item.CAS)
	}
}

// Otherwise an expired item would return under a leader whose clock is behind.
func TestLogClockDoesNotGoBack(t *testing.T) {
	l := newLeader(t)
	l.machine.State.Time = testTime + 1000
	l.decide(true, l.op(attune.Set, "k", "1"))
	l.apply()
	if got := l.machine.State.Time; got != testTime+1000 {
		t.Errorf("the clock went from %d to %d", testTime+1000, got)
	}
}
