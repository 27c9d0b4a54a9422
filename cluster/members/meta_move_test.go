package members

import (
	"strings"
	"testing"

	"github.com/hashicorp/memberlist"
)

func TestMoveIsAnnouncedIfItFits(t *testing.T) {
	move := Move{Layout: 7, Namespace: "shop:"}
	for size, want := range map[int]Move{20: move, 220: {}} {
		addr := strings.Repeat("a", size)
		m := Meta{ID: 1, Peer: addr, Listen: addr, Move: move}
		sent := m.Append(nil)
		got, err := ParseMeta(sent)
		if err != nil || got.Expired || got.Move != want || len(sent) > memberlist.MetaMaxSize {
			t.Errorf("%d bytes announce %+v, want %+v: %v", len(sent), got.Move, want, err)
		}
	}
}
