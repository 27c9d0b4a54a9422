package values_test

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/values"
)

// An index without keys cannot list what only its hot cache has, so its vote must keep the item.
func TestVotesOfAnIndexWithoutKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, k := overServers(t, replica.Options{}, 3)
		synctest.Wait()
		r := replica.Open(replica.Options{Backend: k, HotCache: 1 << 20})
		t.Cleanup(r.Queue().Close)
		mustInstall(t, r, snapshot(t, old))
		hot, cold, stored := keyOf(r, "k0"), keyOf(r, "k1"), keyOf(r, "k2")
		if _, err := r.Get(t.Context(), hot, nil, true); err != nil {
			t.Fatal(err)
		}
		k.Forget(hot.Hash)
		k.Forget(cold.Hash)
		ids := []values.ID{{Hash: hot.Hash, Stored: 10}, {Hash: cold.Hash, Stored: 11}, {Hash: stored.Hash, Stored: 12}, {Hash: stored.Hash, Stored: 9}}
		want := func(when string, votes ...values.Vote) {
			if got := r.Values.Votes(t.Context(), ids); !slices.Equal(got, votes) {
				t.Errorf("%s: the votes are %v, want %v", when, got, votes)
			}
		}
		want("before the listing", values.VoteByKey, values.VoteUnknown, values.VoteUnknown, values.VoteSuperseded)
		if err := values.Audit(t.Context(), r.Values); err != nil {
			t.Fatal(err)
		}
		want("after it", values.VoteByKey, values.VoteMissing, values.VoteHas, values.VoteSuperseded)
	})
}
