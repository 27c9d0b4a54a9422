package filewatch

import (
	"os"
	"path/filepath"
	"testing"
)

// An incomplete file is not used, even if it is valid; nor is a short absence a change.
func TestWatchWaitsForTheWhole(t *testing.T) {
	const missing = "missing"
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte("a"), 0o600); err != nil {
		t.Fatal(err)
	}
	w := newEditedFile(path, []byte("a"))
	for i, step := range []struct {
		text     string
		replaced bool // replaced by another file
		news     bool
	}{
		{text: "a"}, {text: "a"}, {text: "max-conns = 1"}, {text: "max-conns = 10"}, {text: "max-conns = 10", news: true}, {text: "max-conns = 10"},
		{text: missing}, {text: "max-conns = 10"}, {text: "max-conns = 10"}, {text: "b"}, {text: "a"}, {text: "b"}, {text: "b", news: true},
		{text: ""}, {text: "", news: true}, {text: missing}, {text: missing, news: true}, {text: missing}, {text: "b"}, {text: "b", news: true},
		{text: "c", replaced: true}, {text: "c", news: true},
	} {
		to := path
		if step.replaced {
			to += ".new"
		}
		if err := os.WriteFile(to, []byte(step.text), 0o600); err != nil {
			t.Fatal(err)
		}
		if step.replaced {
			if err := os.Rename(to, path); err != nil {
				t.Fatal(err)
			}
		}
		want := []byte(step.text)
		if step.text == missing {
			want = nil
			if err := os.Remove(path); err != nil {
				t.Fatal(err)
			}
		}
		got, ok := w.check()
		if ok != step.news || (ok && (!got.Has(want) || (step.text == "c" != got.Replaced && step.text != "b"))) {
			t.Errorf("look %d at %q: %v, %q, replaced: %v", i, step.text, ok, got.raw, got.Replaced)
		}
	}
}
