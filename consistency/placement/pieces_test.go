package placement

import (
	"errors"
	"fmt"
	"slices"
	"testing"
)

// Stored maps depend on these numbers.
func TestSlotsStay(t *testing.T) {
	var slots []int
	for _, key := range []string{"a", "user:7", "{user:7}cart"} {
		slots = append(slots, slotOf([]byte(key), false), slotOf([]byte(key), true))
	}
	if want := []int{130, 130, 4, 4, 4, 2}; !slices.Equal(slots, want) {
		t.Errorf("got %v, want %v", slots, want)
	}
	if n := len(allPieces); n != 40 {
		t.Errorf("there are %d pieces, and the manual says 40", n)
	}
}

func TestNewControllerGetsOnlyItsShareOfPieces(t *testing.T) {
	f := fleetOf(3)
	m := New(table("", 6), 2, false, f.cs, 0)
	f.join("new", "")
	m, err := m.Change(table("", 8), "", f.cs, 0)
	if err != nil {
		t.Fatal(err)
	}
	m.PlaceForPieces(f.cs)
	_, to := m.Changing()
	for _, c := range f.cs {
		if held := m.HeldOf(to, c.Name); held != 4 {
			t.Errorf("%s has %d of 16 replicas", c.Name, held)
		}
	}
}

// Every other piece fails once. Each key of the keyspace moves once, and the replicas stay where they are, in closed groups.
func TestPiecesMoveEachKeyOnce(t *testing.T) {
	for _, noTags := range []bool{false, true} {
		f := fleetOf(3)
		m := New(table("lock: shards=1", 1), 3, noTags, f.cs, 0)
		for i := range 3 {
			f.join(fmt.Sprint("new", i), "")
		}
		m, err := m.Change(table("lock: shards=1", 16), "", f.cs, 0)
		if err != nil {
			t.Fatal(err)
		}
		m.PlaceForPieces(f.cs)
		m.InPieces()
		id, moves := m.ChangeID(), make(map[string]int)
		for piece := 0; ; piece++ {
			if piece%2 == 1 {
				m = m.End(errors.New("a failure")).NextPiece(f.cs)
			}
			if (m.Pieces.Failure != "") != (piece%2 == 1) || len(m.Spaces.Table()) != 2 {
				t.Fatalf("piece %d: %+v", piece, m)
			}
			tagged := 0
			for i := range 3000 {
				for _, key := range []string{fmt.Sprint("k", i), fmt.Sprint("{t}", i), fmt.Sprint("lock:", i)} {
					if m.Migrates([]byte(key)) {
						moves[key]++
					}
				}
				if m.Migrates(fmt.Append(nil, "{t}", i)) {
					tagged++
				}
			}
			if movesTogether := tagged == 0 || tagged == 3000; movesTogether == noTags {
				t.Errorf("without tags %v: piece %d has %d keys of a tag", noTags, piece, tagged)
			}
			m, err = Decode(m.End(nil).Encode(), "")
			if err != nil || m.HasFirstFormat() {
				t.Fatalf("piece %d: %+v, %v", piece, m, err)
			}
			if m.Pieces == nil {
				break
			}
			if flushed := m.Spaces.Under([]byte("k")); len(flushed) != 2 {
				t.Fatalf("a flush reaches %+v", flushed)
			}
			f.fill(m)
			if _, moved := f.settle(t, m); moved > 0 {
				t.Fatalf("%d replicas move after piece %d", moved, piece)
			}
			m = m.NextPiece(f.cs)
		}
		for key, n := range moves {
			if n != 1 || key[0] == 'l' {
				t.Errorf("%s has moved %d times", key, n)
			}
		}
		if len(moves) != 6000 || m.Last != (Outcome{ID: id}) || len(m.Spaces) != 2 || m.Spaces.Of(nil).Shards != 16 {
			t.Errorf("%d keys have moved: %+v", len(moves), m)
		}
		m.Shards = m.Shards[2:]
		if err := checkClosed(m); err != nil {
			t.Error(err)
		}
	}
}
