package owner

import (
	"slices"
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
	other.Key.Hash[1]++
	set := func(key attune.Key, size int) {
		c := attune.Change{Key: key, Item: attune.Item{Value: make([]byte, size), Size: size}, Prior: attune.AnyVersion}
		if applied, err := m.Core.Commit(&c, state.Blind, 0); !applied {
			t.Fatal(err)
		}
	}
	expect := func(when string, want ...wire.Dependency) {
		if got := m.eventualDeps(peerID, []attune.Op{op}); !slices.Equal(got, want) {
			t.Errorf("%s: %v, want %v", when, got, want)
		}
	}

	set(other.Key, 1)
	expect("after a set of another key")
	set(op.Key, 1)
	set(other.Key, 1)
	own := wire.Dependency{Origin: m.ID, Seq: 2}
	expect("after a set of the key", own)

	m.acknowledge(own)
	expect("after its acknowledgement")

	const size = state.LargeValue / 2
	for range 2 * state.RingBytes / size {
		set(op.Key, size)
	}
	expect("when the owner must reconcile")
}

// missSet makes m add the key of op, and then receive an older set of the peer.
func (m *member) missSet(op attune.Op) {
	set := attune.Change{Key: op.Key, Item: attune.Item{Value: []byte("0"), Size: 1}, Prior: attune.AnyVersion}
	add := attune.Change{Key: op.Key, Item: set.Item}
	_, _ = m.Core.Commit(&add, state.Creates, 0)
	set.Stamp(m.Clock.Before(time.Millisecond))
	var b codec.Builder
	b.BeginBare()
	value := b.ChangeHead(&set)
	update := wire.Update{Origin: peerID, Seq: 1, Data: wire.AppendData(nil, nil, b.Raw(), value)}
	m.Step(peerID, wire.FrameUpdates, wire.AppendUpdate([]byte{0}, wire.Update{}, update))
}

func TestForwardedOpFollowsAWaitingSet(t *testing.T) {
	for name, endWait := range map[string]func(m *member){
		"the peer acknowledges": func(m *member) { m.acknowledge(wire.Dependency{Origin: m.ID, Seq: 1}) },
		"the peer hangs":        func(m *member) { m.run(600 * time.Millisecond) },
	} {
		synctest.Test(t, func(t *testing.T) {
			m := newMember(t)
			m.digest()
			m.missSet(m.incr())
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
