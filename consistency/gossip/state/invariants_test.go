package state

import "testing"

func TestCheckFindsEachBrokenInvariant(t *testing.T) {
	for name, defect := range map[string]func(*State){
		"more is reported than applied": func(s *State) { s.report(s.progressOf(77), 2) },
		"more is dropped than applied":  func(s *State) { s.Ring.dropped[77] = 2 },
		"hash":                          func(s *State) { s.hash++ },
		"bytes of the ring":             func(s *State) { s.Ring.bytes = 0 },
		"bytes of held updates":         func(s *State) { s.held.bytes = 0 },
	} {
		s := newState(t, true)
		s.Receive(frameOf(madeBy(77, 1, "applied", "v")))
		s.Receive(frameOf(madeBy(77, 3, "held", "v")))
		if err := s.Check(); err != nil {
			t.Fatal(err)
		}
		defect(s)
		if s.Check() == nil {
			t.Errorf("not found: %s", name)
		}
	}
}
