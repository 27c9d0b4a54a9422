package placement

import "testing"

func TestCheckFindsEachBrokenInvariant(t *testing.T) {
	first, second := Assignment{ID: 1, Incarnation: 1}, Assignment{ID: 2, Incarnation: 2}
	for name, c := range map[string]struct {
		outgoing Assignment
		source   uint16
		broken   bool
	}{
		"none":            {second, 2, false},
		"one controller":  {Assignment{ID: 1, Incarnation: 2}, 0, true},
		"one incarnation": {Assignment{ID: 2, Incarnation: 1}, 0, true},
		"not given out":   {Assignment{ID: 2, Incarnation: 3}, 0, true},
		"a wrong source":  {second, 1, true},
	} {
		m := Map{Shards: []Shard{{Assignments: []Assignment{first}, Outgoing: []Assignment{c.outgoing}, Incarnations: 2, Source: c.source}}}
		if err := m.Check(); (err != nil) != c.broken {
			t.Errorf("%s: %v", name, err)
		}
	}
}
