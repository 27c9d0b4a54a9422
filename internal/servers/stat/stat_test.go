package stat

import (
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	for _, c := range []struct {
		line, name, value string
		ok                bool
	}{
		{"STAT evictions 12", "evictions", "12", true},
		{"STAT dismisses_clients disk is full", "dismisses_clients", "disk is full", true},
		{"STAT domain_socket", "domain_socket", "", true},
		{"END", "", "", false},
		{"STATE ready", "", "", false},
		{"SERVER_ERROR no STAT here", "", "", false},
	} {
		if name, value, ok := Parse(c.line); name != c.name || value != c.value || ok != c.ok {
			t.Errorf("Parse(%q) = %q, %q, %v", c.line, name, value, ok)
		}
	}
}

// FuzzParse checks that no byte of a statistic is lost.
func FuzzParse(f *testing.F) {
	f.Add([]byte("STAT version 1.6.45 x"))
	f.Fuzz(func(t *testing.T, line []byte) {
		name, value, ok := Parse(line)
		if !ok {
			return
		}
		whole := "STAT " + name + " " + value
		isWhole := whole == string(line) || whole == string(line)+" "
		if !isWhole || strings.Contains(name, " ") {
			t.Errorf("Parse(%q) = %q, %q", line, name, value)
		}
	})
}
