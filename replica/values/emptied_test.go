package values_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/values"
	"github.com/attunekv/attune/test/fakestore"
)

// emptied is servers that report no items, and call a function at the end of a listing.
type emptied struct {
	*fakestore.Expirer
	listed func() error
}

func (*emptied) Items(context.Context) (int64, error) { return 0, nil }

func (s *emptied) Keys(ctx context.Context, fn func([]byte) bool) error {
	if err := s.Expirer.Keys(ctx, fn); err != nil {
		return err
	}
	return s.listed()
}

func TestEmptiedServersKeepWhatWasStoredSince(t *testing.T) {
	const items = 5000
	servers := &emptied{Expirer: fakestore.NewExpirer(func() int64 { return 0 })}
	r := replica.Open(replica.Options{Backend: servers})
	t.Cleanup(r.Queue().Close)
	for i := range items {
		key := keyOf(r, fmt.Sprint("k", i))
		mustApply(t, r, put(key, 10, "value"))
		_ = servers.Delete(t.Context(), key)
	}
	early, late, repaired := keyOf(r, "k0"), keyOf(r, "k1"), keyOf(r, "k2")
	mustApply(t, r, put(early, 11, "value"))

	servers.listed = func() error { return kvadapter.ErrUnavailable }
	values.AuditEmptied(t.Context(), r.Values)
	if n, _ := r.Missing.List(); n != 0 {
		t.Errorf("%d values are missing after a listing that has failed", n)
	}

	servers.listed = func() error {
		mustApply(t, r, put(late, 12, "value"))
		return r.Values.Restore(t.Context(), repaired, attune.Item{Stored: 10, Value: []byte("value")})
	}
	values.AuditEmptied(t.Context(), r.Values)
	if n, _ := r.Missing.List(); n < items*99/100 {
		t.Errorf("only %d values are missing", n)
	}
	for _, key := range []attune.Key{early, late, repaired} {
		if r.Missing.Has(key.Hash) {
			t.Errorf("%s counts as missing", key.Text)
		}
	}
}
