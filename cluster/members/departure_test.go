package members

import (
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"
)

func TestLateGossipDoesNotUndoLeaving(t *testing.T) {
	now := time.Now()
	for after, want := range map[time.Duration]bool{200 * time.Millisecond: true, 2 * time.Second: false} {
		r := record{leftAt: now, aliveSince: now.Add(100 * time.Millisecond), diedAt: now.Add(after)}
		if r.left() != want {
			t.Errorf("dead %v after the announcement, it has left: %v", after, !want)
		}
	}
}

// An announcement that is older than the last sign of life belongs to an earlier period.
func TestLeftBeforeItWasSeen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const id = 2
		m := newTable(0)
		said := func(ago time.Duration) []byte {
			return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, id), uint64(ago.Milliseconds()))
		}
		m.Update("b", "h:1", Meta{ID: id})
		time.Sleep(time.Minute)
		m.MarkDead("b")
		m.MergeLeft(said(time.Hour))
		for _, damaged := range [][]byte{said(0)[:15], said(-time.Second), said(2 * forgetAfter)} {
			m.MergeLeft(damaged)
		}
		if b, _ := m.Find(id); b.Left {
			t.Error("accepted an outdated announcement")
		}
		m.MergeLeft(said(0))
		if b, _ := m.Find(id); !b.Left {
			t.Error("ignored a current announcement")
		}
		if got := m.EncodeLeft(); len(got) != 16 || binary.LittleEndian.Uint64(got) != id {
			t.Errorf("passes on %x", got)
		}
	})
}

// The next instance may be announced before the death of the one that has left.
func TestLeavingOutlastsAQuickRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newTable(0)
		start := func(id uint64) {
			m.Update("b", "h:1", Meta{ID: id, Ready: true})
			time.Sleep(time.Minute)
		}
		start(2)
		m.MarkLeft(2, Departure{At: time.Now()})
		start(3)
		start(4)
		if left, crashed := m.ReplacedAfterLeaving("b", 2), m.ReplacedAfterLeaving("b", 3); !left || crashed {
			t.Errorf("%t for the instance that has left, %t for the one that has crashed", left, crashed)
		}
	})
}
