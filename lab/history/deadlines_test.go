package history

import (
	"testing"
	"time"
)

// A write of unknown outcome has a deadline; a later execution is detected by its version.
func TestDeadlines(t *testing.T) {
	late := begin().set(1, "a;", 1).unknown(2, "b;").set(1, "c;", 2).set(1, "d;", 3).get(3, "b;", 4)
	for _, c := range []struct {
		name  string
		h     *tale
		limit time.Duration
		by    func(Event) bool
		ok    bool
	}{
		{"over a write that was called later", late, 3, nil, false},
		{"over one that was called in time", late, 4, nil, true},
		{"in time, and read later", begin().unknown(1, "a;").get(2, "a;", 1).set(2, "b;", 2), 1, nil, true},
		{"never seen", begin().unknown(1, "a;").set(2, "b;", 1).get(2, "b;", 1), 1, nil, true},
		{"over another key", begin().unknown(1, "a;").set(2, "b;", 1).on("other").get(2, "a;", 2), 1, nil, true},
		{"it was read late", late, 3, func(e Event) bool { return e.Client == 2 }, true},
		{"invalid response", begin().at(1, Op{}, Outcome{Status: Broken}), 1, nil, false},
	} {
		if err := Deadlines(c.h.h, c.limit, c.by); (err == nil) != c.ok {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}
