package budget

import "testing"

// The limits are those of docs/design/memory.md.
func TestLimitsFollowTheMemoryLimit(t *testing.T) {
	mebibytes := map[string][4]float64{
		"commands":   {2.375, 3.5, 8, 32},
		"uploads":    {3.25, 7, 16, 64},
		"replies":    {4.75, 7, 16, 64},
		"log":        {9.75, 21, 48, 192},
		"peers":      {13.5, 21, 39, 135},
		"inbox":      {2.375, 3.5, 8, 32},
		"calls":      {7.125, 10.5, 24, 96},
		"backend":    {8, 10.5, 24, 96},
		"index":      {1.1875, 1.75, 4, 16},
		"top":        {8.375, 9.5, 14, 38},
		"tombstones": {4.75, 7, 16, 64},
		"copies":     {19, 28, 64, 256},
		"window":     {3.25, 7, 16, 64},
	}
	b := New(0)
	for limit, column := range map[int64]int{64 << 20: 0, 256 << 20: 1, 1 << 30: 2, 0: 2, 1 << 40: 3} {
		b.Resize(limit)
		got := map[string]int64{"tombstones": b.Tombstones(), "copies": b.Copies(), "window": b.PeerWindow()}
		b.Each(func(name string, a *Account) { got[name] = a.Limit() })
		for name, bytes := range got {
			if want := int64(mebibytes[name][column] * (1 << 20)); bytes != want {
				t.Errorf("memory-limit %d: %s has %d bytes, want %d", limit, name, bytes, want)
			}
		}
	}
}

// One connection after another fills its queue, and is stuck.
func TestHoldersStayWithinTheLimit(t *testing.T) {
	const frame = 16 << 10
	a := &New(256 << 20).Peers
	for before := range int64(100) {
		free, held := a.Free(), int64(0)
		for ; a.Admits(held, frame); held += frame {
			a.Add(frame)
		}
		if held < max(free/2, alwaysAdmitted) || a.Used() > a.Limit()+before*alwaysAdmitted {
			t.Fatalf("holder %d has %d of %d free bytes, and all have %d", before+1, held, free, a.Used())
		}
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
