package keyspace

import "testing"

func TestTag(t *testing.T) {
	for key, want := range map[string]string{
		"{user1}.name": "user1", "a{b}c{d}": "b", "plain": "", "{}x{y}": "", "{open": "", "x}y": "", "{{a}}": "{a", "": "",
	} {
		if got := string(Tag([]byte(key))); got != want {
			t.Errorf("%q has the tag %q, want %q", key, got, want)
		}
	}
}
