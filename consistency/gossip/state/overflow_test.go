package state

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

const smallAside = 64 << 10

// receiveSpan delivers updates of origin 77, each with a key of its own.
func (s *State) receiveSpan(first, last uint64) {
	for seq := first; seq <= last; seq++ {
		s.Receive(frameOf(madeBy(77, seq, fmt.Sprint(seq), "v")))
	}
}

// transfer ends a transfer without entries, and releases what follows it. It reports false if updates are missing.
func (s *State) transfer(vector, need []wire.Dependency) bool {
	t := &Transfer{Vector: vector, Need: need}
	if !s.Causal {
		s.Adopt(t, 0)
	} else if between, ok := s.Between(t); ok {
		s.Install(t, slices.Values([]attune.Change{}), between, 0)
	} else {
		return false
	}
	s.ExpectNothing()
	for s.ContinueRelease(0) {
	}
	return true
}

func upTo(seq uint64) []wire.Dependency { return []wire.Dependency{{Origin: 77, Seq: seq}} }

func TestOverflowFollowsATransferAndSurvivesACrash(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		s := load(t, t.TempDir(), causal)
		s.Aside = smallAside
		s.receiveSpan(2, 9000)
		s.receiveSpan(9002, 10_000)
		if file := s.Replica.Spill().Used(); s.Bytes() > 2*smallAside || (file > 0) != causal {
			t.Errorf("%d bytes in memory, and %d in the file", s.Bytes(), file)
		}
		s.transfer(upTo(1), upTo(5000))
		if next, some := s.Gaps(77); next != 9001 || !some || len(s.Reported()) > 0 {
			t.Fatalf("the next update is %d, and %v is acknowledged before the journal has it", next, s.Reported())
		}
		s.receiveSpan(9001, 9001)
		for s.ContinueRelease(0) {
		}
		s.persist()
		if next := s.crashed(); next.Seq(77) != 10_000 || next.Replica.Len() != 9999 {
			t.Errorf("after a crash: at %d, with %d items", next.Seq(77), next.Replica.Len())
		}
		if st := s.Stats(); st.HeldBytes != 0 || s.Replica.Spill().Used() != 0 {
			t.Errorf("%d bytes stay in the file; %+v", s.Replica.Spill().Used(), st)
		}
	})
}

func TestOverflowIsBoundedWithoutAFile(t *testing.T) {
	s := newState(t, true)
	s.Aside = smallAside
	s.Replica.Spill().SetLimit(0)
	s.receiveSpan(2, 10_000)
	st := s.Stats()
	if st.HeldBytes > 2*smallAside+256 || st.Held+int(st.Overflowed) != 9999 || s.transfer(upTo(1), upTo(10_000)) {
		t.Fatalf("%+v", st)
	}
	s.transfer(upTo(1), upTo(1))
	if s.Seq(77) != uint64(st.Held)+1 || s.Replica.Len() != st.Held {
		t.Errorf("at %d with %d items, of %d held updates", s.Seq(77), s.Replica.Len(), st.Held)
	}
}

// Two members write in turns, so each update depends on all before it. They arrive in any order, and some twice.
func TestOverflowShowsNoEffectBeforeItsCause(t *testing.T) {
	const writes = 3000
	ms := newMembers(t, true)
	here := ms[2]
	here.Aside = 2 * smallAside // pieces that are not full stay in memory
	var updates []wire.Update
	for i := range writes {
		writer, other := ms[i%2], ms[1-i%2]
		writer.do(attune.Set, fmt.Sprint(i), 1)
		updates = append(updates, other.lacksOf(writer)...)
		other.receiveFrom(writer)
	}
	frames, r := slices.Collect(slices.Chunk(updates, 75)), rand.New(rand.NewPCG(1, 0))
	for _, i := range slices.Concat(r.Perm(len(frames)), r.Perm(len(frames))) {
		here.Receive(frameOf(frames[i]...))
		for more := true; more; more = here.ContinueRelease(0) {
			n := here.Replica.Len()
			if here.Seq(1) != uint64(n+1)/2 || here.Seq(2) != uint64(n)/2 || here.flags(fmt.Sprint(n)) != 0 {
				t.Fatalf("%d items at %v", n, here.Vector())
			}
		}
	}
	if here.Cell() != ms[0].Cell() || here.Stats().HeldBytes != 0 {
		t.Errorf("at %v: %+v", here.Vector(), here.Stats())
	}
}

func TestOverflowKeepsFlushesAndCorrections(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		for _, installed := range []bool{false, true} {
			ms := newMembers(t, causal)
			owner, writer := ms[0], ms[1]
			owner.Synced, owner.Aside = true, smallAside
			owner.AwaitTransfer()
			for i := range 3000 {
				writer.do(attune.Set, fmt.Sprint(i), 1)
			}
			writer.PublishFlush(writer.Clock.Stamp(writer.Clock.Mono(), 0), 0)
			writer.do(attune.Set, "missed", 1)
			owner.do(attune.Add, "missed", 2)
			writer.do(attune.Set, "deleted", 1)
			owner.do(attune.Delete, "deleted", 0)
			writer.do(attune.Touch, "deleted", 0)

			owner.Receive(frameOf(owner.lacksOf(writer)[1:]...))
			owner.receiveSpan(2, 10) // these stay in the overflow, and must delay no correction
			vector := []wire.Dependency{{Origin: writer.ID, Seq: 1}}
			need := vector
			if installed {
				need = writer.Vector()
			}
			owner.transfer(vector, need)
			owner.FinishCorrections(owner.Written(), 0, 0)
			got := []uint32{owner.flags("2999"), owner.flags("missed"), owner.flags("deleted")}
			if owner.Seq(writer.ID) != writer.Written() || !slices.Equal(got, []uint32{0, 1, 0}) {
				t.Errorf("installed %v: at %v with the items %v", installed, owner.Vector(), got)
			}
		}
	})
}

func TestOverflowShrinksWhileUpdatesArrive(t *testing.T) {
	s := newState(t, true)
	s.Aside = smallAside
	s.receiveSpan(2, 10_000)
	s.Adopt(&Transfer{Vector: upTo(1)}, 0)
	if s.Seq(77) > 2000 {
		t.Errorf("%d updates have taken effect in one step", s.Seq(77))
	}
	s.receiveSpan(10_001, 10_030)
	if s.Seq(77) != 10_030 {
		t.Errorf("only %d updates have taken effect", s.Seq(77))
	}
}
