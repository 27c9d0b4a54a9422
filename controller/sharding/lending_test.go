package sharding

import (
	"slices"
	"testing"
)

func TestDivide(t *testing.T) {
	for name, c := range map[string]struct {
		claims []claim
		want   []float64
	}{
		"free room is lent":          {[]claim{{80, 20}, {20, 0}}, []float64{100, 80}},
		"a borrower gives way":       {[]claim{{80, 40}, {20, 70}}, []float64{100, 60}},
		"all keep their shares":      {[]claim{{80, 90}, {20, 70}}, []float64{80, 20}},
		"borrowers divide by shares": {[]claim{{70, 10}, {20, 70}, {10, 70}}, []float64{100, 60, 30}},
		"the furthest above shrinks": {[]claim{{70, 10}, {20, 50}, {10, 50}}, []float64{100, 80, 40}},
	} {
		if have := divide(100, c.claims); !slices.Equal(have, c.want) {
			t.Errorf("%s: %v, want %v", name, have, c.want)
		}
	}
}
