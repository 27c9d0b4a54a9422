package settings

import (
	"os"
	"strings"
	"testing"
)

func TestShippedConfigLosesALine(t *testing.T) {
	shipped := textOf(t, shippedConfig)
	const line, usual = "memory-limit = 2GiB\n", "#memory-limit = 1GiB\n"
	for name, c := range map[string]struct {
		before, after string
		complete      bool
	}{
		"cut short":     {shipped + line, shipped, false},
		"commented out": {shipped + line, shipped + "#" + line, true},
		"deleted":       {strings.Replace(shipped, usual, usual+line, 1), shipped, true},
	} {
		before := mustResolve(t, []string{"--config", file(t, c.before)})
		after := mustResolve(t, []string{"--config", file(t, c.after)})
		if err := before.missing(&after, false); (err == nil) != c.complete {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A truncated file is distinguished from one whose settings were removed.
func TestMissingSettings(t *testing.T) {
	const before = "# limits\nmemory-limit = 4GiB\nmax-conns = 1000\n# safety\ndisable-flush-all = true\n"
	for _, c := range []struct {
		name, now string
		inPlace   string // the error if it is written in place; empty: it is accepted
		whole     string // the same if it was replaced, or read on SIGHUP
	}{
		{"another value", strings.Replace(before, "4GiB", "2GiB", 1), "", ""},
		{"without its last line end", strings.TrimSuffix(before, "\n"), "", ""},
		{"the first removed", "max-conns = 1000\ndisable-flush-all = true\n", "", ""},
		{"two removed", "disable-flush-all = true\n", "", ""},
		{"the last removed", "memory-limit = 4GiB\nmax-conns = 1000\n", "disable-flush-all: it may be cut short; if it is complete, send SIGHUP", ""},
		{"the last commented out", "memory-limit = 4GiB\nmax-conns = 1000\n#disable-flush-all = true\n", "", ""},
		{"all commented out", "; memory-limit = 4GiB\n# max-conns=1000\n# disable-flush-all = true\n", "", ""},
		{"empty", "", "lost all of its settings", "lost all of its settings"},
		{"a comment alone", "# limits\n", "lost all of its settings", "lost all of its settings"},
		{"cut in a comment", "# limits\nmemory-limit = 4GiB\n# saf", "lacks max-conns, disable-flush-all", "lacks max-conns, disable-flush-all"},
		{"cut in a value", "memory-limit = 4GiB\ndisable-flush-all = true\nmax-conns = 10", "max-conns = 10, and may be cut short", "max-conns = 10, and may be cut short"},
		{"cut after a new setting", "name = n2\nmemory-limit = 4GiB\n", "max-conns, disable-flush-all: it may be cut", ""},
	} {
		path := file(t, before)
		inUse := mustResolve(t, []string{"--config", path})
		if err := os.WriteFile(path, []byte(c.now), 0o600); err != nil {
			t.Fatal(err)
		}
		next := mustResolve(t, []string{"--config", path})
		for whole, want := range map[bool]string{false: c.inPlace, true: c.whole} {
			err := inUse.missing(&next, whole)
			if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
				t.Errorf("%s, whole %v: %v, want %q", c.name, whole, err, want)
			}
		}
	}
}
