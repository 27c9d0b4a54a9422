package owner

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/codec"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

func TestOpDependsOnTheUnacknowledgedSetsOfItsKey(t *testing.T) {
	m := newMember(t)
	m.digest()
	op, other := m.incr(), m.incr()
	other.Key.Hash[1] += 1 << 32
	set := func(key attune.Key, size int) {
		c := attune.Change{Key: key, Item: attune.Item{Value: make([]byte, size), Size: size}, Prior: attune.AnyVersion}
		if applied, err := m.Core.Commit(nil, &c, state.Blind, 0); !applied {
			t.Fatal(err)
		}
	}
	expect := func(when string, want uint64) {
		f, _ := parseForward(m.frameOf(op))
		if len(f.needs.Deps) > 0 || f.until != 0 {
			t.Errorf("%s: the frame needs %v, until %d", when, f.needs.Deps, f.until)
		}
		if got := f.blind; got != want {
			t.Errorf("%s: %v, want %v", when, got, want)
		}
	}

	set(other.Key, 1)
	expect("after a set of another key", 0)
	set(op.Key, 1)
	set(other.Key, 1)
	own := wire.Dependency{Origin: m.ID, Seq: 2}
	expect("after a set of the key", own.Seq)

	m.acknowledge(own)
	expect("after its acknowledgement", 0)

	set(op.Key, 1)
	const size = state.LargeValue / 2
	for range 2 * state.RingBytes / size {
		set(other.Key, size)
	}
	expect("when only a reconciliation can bring the set", 0)
	set(op.Key, 1)
	expect("after a set that follows the gap", m.Core.Written())
}

// frameOf returns the frame in which m would forward op, without a timeout.
func (m *member) frameOf(op attune.Op) []byte {
	p := &hop{routed: &routedCall{call: &attune.Call{Ops: []attune.Op{op}}}}
	p.ops = append(p.ops, 0)
	return m.encode(1, []*hop{p}, peerID, 0)
}

// The owner's newer change satisfies the mark of the key, and the sender's set never arrives.
func TestLateSetDelaysAnOpWithoutRefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sender, owner := newMember(t), newMember(t)
		op := owner.incr()
		for _, m := range []*member{sender, owner} {
			m.digest()
			m.run(100 * time.Millisecond)
			set := attune.Change{Key: op.Key, Item: attune.Item{Value: []byte("0"), Size: 1}, Prior: attune.AnyVersion}
			_, _ = m.Core.Commit(nil, &set, state.Blind, 0)
		}
		owner.Step(peerID, wire.FrameForward, sender.frameOf(op))
		synctest.Wait()
		if owner.answers.Load() != 0 {
			t.Fatal("the op has not waited")
		}
		owner.run(needsTimeout + 100*time.Millisecond)
		synctest.Wait()
		if owner.executed.Load() != 1 {
			t.Error("the op was not executed")
		}
	})
}

// The owner lacks an earlier update of the sender, as after a partition.
func TestOpWaitsForItsSetAndNotForAGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sender, owner := newMember(t), newMember(t)
		op := owner.incr()
		var sets []attune.Change
		for _, m := range []*member{sender, sender, owner} {
			m.digest()
			m.run(100 * time.Millisecond)
			set := attune.Change{Key: op.Key, Item: attune.Item{Value: []byte("0"), Size: 1}, Prior: attune.AnyVersion}
			_, _ = m.Core.Commit(nil, &set, state.Blind, 0)
			sets = append(sets, set)
		}
		owner.Step(peerID, wire.FrameForward, sender.frameOf(op))
		synctest.Wait()
		if owner.answers.Load() != 0 {
			t.Fatal("the op has not waited")
		}
		owner.receive(2, sets[1])
		synctest.Wait()
		if owner.executed.Load() != 1 {
			t.Error("the op still waits")
		}
	})
}

// missSet makes m add the key of op, and then receive an older set of the peer, which expires at a time or, with 0, never.
func (m *member) missSet(op attune.Op, expires int64) {
	set := attune.Change{Key: op.Key, Item: attune.Item{Value: []byte("0"), Size: 1}, Prior: attune.AnyVersion}
	add := attune.Change{Key: op.Key, Item: set.Item}
	_, _ = m.Core.Commit(&attune.Op{Verb: attune.Add, Key: add.Key}, &add, state.Creates, 0)
	set.Item.Value, set.Item.Expires = []byte("5"), expires
	set.Stamp(m.Clock.Before(time.Millisecond))
	m.receive(1, set)
}

// receive delivers an update of the peer.
func (m *member) receive(seq uint64, c attune.Change) {
	var b codec.Builder
	b.BeginBare()
	value := b.ChangeHead(&c)
	update := wire.Update{Origin: peerID, Seq: seq, Data: wire.AppendData(nil, nil, b.Raw(), len(value)), Value: value}
	m.Step(peerID, wire.FrameUpdates, wire.AppendUpdate([]byte{0}, wire.Update{}, update))
}

func TestForwardedOpFollowsAWaitingSet(t *testing.T) {
	for name, endWait := range map[string]func(m *member){
		"the peer acknowledges": func(m *member) { m.acknowledge(wire.Dependency{Origin: m.ID, Seq: 1}) },
		"the peer lags": func(m *member) {
			time.Sleep(2 * time.Millisecond)
			m.acknowledge(wire.Dependency{Origin: peerID, Seq: 1})
		},
		"the peer hangs": func(m *member) { m.run(600 * time.Millisecond) },
	} {
		synctest.Test(t, func(t *testing.T) {
			m := newMember(t)
			m.digest()
			m.missSet(m.incr(), 0)
			m.Step(peerID, wire.FrameForward, forwardFrame(1, m.incr()))
			synctest.Wait()
			if m.answers.Load() != 0 {
				t.Fatalf("%s: the op has not waited", name)
			}
			endWait(m)
			synctest.Wait()
			if m.executed.Load() != 1 {
				t.Errorf("%s: the op was not executed", name)
			}
		})
	}
}

// acknowledge delivers a digest of the peer that has only these updates.
func (m *member) acknowledge(upTo wire.Dependency) {
	d := wire.Digest{
		Flags: wire.DigestFull | wire.DigestReady, Time: m.Clock.Now(), Node: peerID,
		Entries: []wire.Dependency{upTo}, Hash: wire.Mix(upTo.Origin, upTo.Seq),
	}
	m.Step(peerID, wire.FrameDigest, d.Append(nil))
}

// The added item is 0, and the set that waits is 5.
func TestCommandsDuringTheWaitOfASet(t *testing.T) {
	const chosenCAS = 77
	incr := attune.Op{Verb: attune.Incr, Delta: 1}
	for name, c := range map[string]struct {
		lasts time.Duration // the set
		ops   []attune.Op
		want  string
	}{
		"a touch does not save an expired set": {100 * time.Millisecond, []attune.Op{{Verb: attune.Touch, Exptime: 60}}, "0"},
		"a cas precedes the set":               {time.Hour, []attune.Op{incr, {Verb: attune.Set, Mode: attune.IfCAS, Value: []byte("9")}, incr}, "6"},
		"a chosen cas names one item":          {time.Hour, []attune.Op{{Verb: attune.Incr, Delta: 1, Mode: attune.ChooseCAS, CAS: chosenCAS}}, "6"},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := newMember(t)
			m.digest()
			key := m.incr().Key
			m.missSet(m.incr(), m.Clock.Now()+c.lasts.Milliseconds())
			current := func() attune.Item {
				it, err := m.Replica.Get(t.Context(), key, nil, false)
				if err != nil {
					t.Fatal(err)
				}
				return it
			}
			for _, op := range c.ops {
				it := current()
				op.Key, op.Compare = key, it.CAS
				change, _ := op.Decide(&it, m.Clock.Now(), nil)
				if applied, err := m.Core.Commit(&op, &change, state.DecisionOf(&op, true), 0); !applied {
					t.Fatal(name, err)
				}
			}
			m.run(200 * time.Millisecond)
			m.acknowledge(wire.Dependency{Origin: m.ID, Seq: 1})
			m.run(200 * time.Millisecond)
			if it := current(); string(it.Value) != c.want || it.CAS == chosenCAS {
				t.Errorf("%s: the value is %q, with cas %d", name, it.Value, it.CAS)
			}
		})
	}
}
