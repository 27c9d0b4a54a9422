package placement

import (
	"encoding/json"
	"testing"

	"github.com/attunekv/attune/consistency/keyspace"
)

func TestEarlierReleasesCannotOverlookAnExemption(t *testing.T) {
	plain, exempt := Spaces{{First: 1}}, Spaces{{keyspace.Keyspace{FlushAll: "exempt"}, 1}}
	for m, want := range map[*Map]bool{{Spaces: plain}: false, {Spaces: exempt}: true, {Spaces: plain, Migration: &Migration{Spaces: exempt}}: true} {
		b := m.Encode()
		refused := json.Unmarshal(b, new(Map)) != nil && json.Unmarshal(b, new([1]*Map)) != nil
		if got, err := Decode(b, "eventual"); err != nil || got.hasExemption() != want || refused != want {
			t.Errorf("%s: earlier releases refuse it: %t; this one reads %v, %v", b, refused, got, err)
		}
	}
}
