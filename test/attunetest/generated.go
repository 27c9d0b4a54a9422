package attunetest

import (
	"os"
	"strings"
	"testing"
)

// Generated is the part of a file, between two marks, that is made from the code.
type Generated struct{ Path, Begin, End string }

// Require fails the test unless the part equals want. With rewrite, it replaces the part instead.
func (g Generated) Require(t testing.TB, want string, rewrite bool) {
	t.Helper()
	text, err := os.ReadFile(g.Path)
	if err != nil {
		t.Fatal(err)
	}
	head, rest, begins := strings.Cut(string(text), g.Begin)
	have, tail, ends := strings.Cut(rest, g.End)
	switch {
	case !begins || !ends:
		t.Fatalf("%s lacks %q or %q", g.Path, g.Begin, g.End)
	case have == want:
	case !rewrite:
		t.Errorf("%s differs from the code: run %s with -rewrite", g.Path, t.Name())
	default:
		if err := os.WriteFile(g.Path, []byte(head+g.Begin+want+g.End+tail), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}
