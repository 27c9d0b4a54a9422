package budget

import "testing"

// The limits are those of docs/operations.md.
func TestLimitsFollowTheMemoryLimit(t *testing.T) {
	b := New(0)
	for limit, unit := range map[int64]int64{0: 64 << 20, 256 << 20: 28 << 20, 1 << 30: 64 << 20, 1 << 40: 256 << 20} {
		b.Resize(limit)
		eighths := map[string]int64{"commands": 1, "uploads": 2, "replies": 4, "log": 6, "peers": 4, "inbox": 4, "calls": 4, "backend": 4, "index": 1, "top": 4}
		b.Each(func(name string, a *Account) {
			if want := unit / 8 * eighths[name]; a.Limit() != want {
				t.Errorf("memory-limit %d: %s has %d bytes, want %d", limit, name, a.Limit(), want)
			}
		})
		if b.Copies() != unit || b.Tombstones() != unit/4 {
			t.Errorf("memory-limit %d: copies have %d bytes and tombstones %d, with a unit of %d", limit, b.Copies(), b.Tombstones(), unit)
		}
	}
}

func TestSmallLimitsLeaveLessForWrites(t *testing.T) {
	const unit, writes = 19 << 20, 13 << 20
	b := New(64 << 20)
	got := [...]int64{b.Uploads.Limit(), b.Log.Limit(), b.Peers.Limit(), b.Inbox.Limit(), b.Replies.Limit()}
	if want := [...]int64{writes / 4, writes / 4 * 3, writes / 2, writes / 2, unit / 2}; got != want {
		t.Errorf("the limits are %d, want %d", got, want)
	}
}

func TestClaimsShareWhatIsFree(t *testing.T) {
	var a Account
	a.SetLimit(600)
	first, second := a.Claim(2), a.Claim(2)
	second.Hold(second.Share())
	if first.Briefly() != 200 {
		t.Errorf("a claim may hold %d bytes briefly", first.Briefly())
	}
	first.Hold(first.Most())
	if a.Used() != 600 || first.Most() != 500 || second.Most() != 100 || second.Briefly() != 100 || a.Take(1) {
		t.Errorf("%d bytes are used, and the claims may hold %d and %d", a.Used(), first.Most(), second.Most())
	}
	first.Hold(0)
	if second.Most() != 600 || !a.Take(500) {
		t.Errorf("the remaining claim may hold %d", second.Most())
	}
}

func TestScratchKeepsOnlySmallBuffers(t *testing.T) {
	var s Scratch
	for _, size := range []int{100, 1 << 20, 100} {
		s.Return(make([]byte, size))
		if kept := cap(s.own) > 0; kept != (size == 100) || len(s.Take()) > 0 {
			t.Errorf("a buffer of %d bytes: kept %v", size, kept)
		}
	}
}
