package state

import (
	"fmt"
	"testing"

	"github.com/attunekv/attune"
)

func TestLastBlindIsExactAndBounded(t *testing.T) {
	m := newMembers(t, false)[0]
	hash := func(seq int) attune.KeyHash { return m.key(fmt.Sprint(seq)).Hash }
	for seq := 1; seq <= 3*blindKeys; seq++ {
		if got := m.LastBlind(hash(seq)); got != 0 {
			t.Fatalf("a key that was never written depends on update %d", got)
		}
		m.do(attune.Delete, fmt.Sprint(seq), 0)
		oldest := max(seq-blindKeys, 1)
		if got := m.LastBlind(hash(oldest)); got != uint64(oldest) {
			t.Fatalf("the key of update %d depends on update %d", oldest, got)
		}
	}
	if got := m.LastBlind(hash(1)); got != 0 {
		t.Errorf("the first key still depends on update %d", got)
	}
}
