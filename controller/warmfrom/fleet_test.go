package warmfrom

import (
	"testing"
	"time"
)

func TestLongTTLBecomesATime(t *testing.T) {
	const month = 30 * 24 * 60 * 60
	now := time.Unix(2_000_000_000, 0)
	for ttl, want := range map[int64]int64{0: 0, 1: 1, month: month, month + 1: now.Unix() + month + 1} {
		if got := exptime(ttl, now); got != want {
			t.Errorf("%d s are the exptime %d, want %d", ttl, got, want)
		}
	}
}
