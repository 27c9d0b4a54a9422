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
	b := New(0)
	b.AddShard()
	b.AddShard()
	a := &b.Log
	a.SetLimit(600)
	first, second := a.Claim(), a.Claim()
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

func TestSharesFollowTheOpenShards(t *testing.T) {
	b := New(0)
	b.AddShard()
	claim := b.Log.Claim()
	alone := claim.Share()
	remove := b.AddShard()
	if claim.Share() != alone/2 || b.TombstonesOfShard() != b.Tombstones()/2 {
		t.Errorf("one of two shards has %d bytes of log and %d of tombstones", claim.Share(), b.TombstonesOfShard())
	}
	remove()
	if claim.Share() != alone {
		t.Errorf("the remaining shard has %d bytes, want %d", claim.Share(), alone)
	}
}

// Each shard takes all that it may. In the second round, the first one returns what it has borrowed.
func TestShardsStayWithinTheLimit(t *testing.T) {
	for _, shards := range []int{1, 2, 16, 1024} {
		b := New(256 << 20)
		var claims []*Claim
		for range shards {
			b.AddShard()
			claims = append(claims, b.Log.Claim())
		}
		for round, most := range []int64{b.Log.Limit() * 4 / 3, b.Log.Limit()} {
			for _, c := range claims {
				c.Hold(c.Most())
			}
			if used := b.Log.Used(); used > most {
				t.Errorf("%d shards hold %d bytes after round %d, want at most %d", shards, used, round+1, most)
			}
		}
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
