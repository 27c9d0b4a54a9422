package replica

import (
	"slices"
	"testing"
	"testing/synctest"
)

// An index without keys cannot list what only its hot cache has, so its vote must keep the item.
func TestVotesOfAnIndexWithoutKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, k := overServers(t, Options{}, 3)
		synctest.Wait()
		r := Open(Options{Backend: k, HotCache: 1 << 20})
		t.Cleanup(r.queue.Close)
		mustInstall(t, r, snapshot(t, old))
		hot, cold, stored := keyOf(r, "k0"), keyOf(r, "k1"), keyOf(r, "k2")
		if _, err := r.Get(t.Context(), hot, nil, true); err != nil {
			t.Fatal(err)
		}
		k.Forget(hot.Hash)
		k.Forget(cold.Hash)
		values := []ValueID{{hot.Hash, 10}, {cold.Hash, 11}, {stored.Hash, 12}, {stored.Hash, 9}}
		want := func(when string, votes ...Vote) {
			if got := r.Votes(t.Context(), values); !slices.Equal(got, votes) {
				t.Errorf("%s: the votes are %v, want %v", when, got, votes)
			}
		}
		want("before the listing", VoteByKey, VoteUnknown, VoteUnknown, VoteSuperseded)
		if err := r.auditor.audit(t.Context()); err != nil {
			t.Fatal(err)
		}
		want("after it", VoteByKey, VoteMissing, VoteHas, VoteSuperseded)
	})
}
