package cluster

import (
	"strings"
	"testing"

	"github.com/hashicorp/memberlist"
)

func TestMoveIsAnnouncedIfItFits(t *testing.T) {
	move := Move{Layout: 7, Namespace: "shop:"}
	for size, want := range map[int]Move{20: move, 220: {}} {
		addr := strings.Repeat("a", size)
		m := meta{id: 1, peer: addr, listen: addr, move: move}
		sent := m.append(nil)
		got, err := parseMeta(sent)
		if err != nil || got.expired || got.move != want || len(sent) > memberlist.MetaMaxSize {
			t.Errorf("%d bytes announce %+v, want %+v: %v", len(sent), got.move, want, err)
		}
	}
}
