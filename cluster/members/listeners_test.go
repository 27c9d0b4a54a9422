package members

import (
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/memberlist"
)

func TestListenersAreAppendedAsFarAsTheyFit(t *testing.T) {
	all := slices.Repeat([]Listener{{Addr: "tls:cache1:8000", IP: "10.0.0.1", Scope: 7}}, 20)
	counts := make(map[int]bool)
	for length := range 220 {
		m := Meta{ID: 1, Peer: strings.Repeat("p", length), Admin: strings.Repeat("a", length), Join: uint64(length % 2)}
		m.SetListeners(all)
		with := m.Append(nil)
		if len(with) > memberlist.MetaMaxSize {
			t.Fatalf("%d bytes", len(with))
		}
		parsed, err := ParseMeta(with)
		got := parsed.listeners.decode()
		if err != nil || parsed.listeners != m.listeners || !slices.Equal(got, all[:len(got)]) {
			t.Fatalf("%+v became %+v, %v", m, parsed, err)
		}
		counts[len(got)] = true
	}
	if len(counts) != 8 {
		t.Errorf("want 0 to 7 listeners, have %v", counts)
	}
}
