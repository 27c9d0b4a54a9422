package transfer

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/values"
	"github.com/attunekv/attune/test/fakestore"
)

// listing is an external backend that lists its records as of the start of the scan, so most stamps
// are stale.
type listing struct{ *fakestore.Remote }

func (l listing) Scan(ctx context.Context, fn func(key []byte, stamp kvadapter.Stamp, size int) bool) error {
	return (&fakestore.Memory{Store: l.Store}).Scan(ctx, fn)
}

// roundTrips is a backend that counts its reads.
type roundTrips struct {
	listing
	reads *int
}

func (b roundTrips) Get(ctx context.Context, key attune.Key, buf []byte) (kvadapter.Record, error) {
	*b.reads++
	return b.listing.Get(ctx, key, buf)
}

func (b roundTrips) GetMulti(ctx context.Context, keys []attune.Key, _ bool, recs []kvadapter.Record, errs []error) {
	*b.reads++
	for i, key := range keys {
		recs[i], errs[i] = b.listing.Get(ctx, key, nil)
	}
}

func (b roundTrips) WriteMulti(ctx context.Context, writes []kvadapter.Write, errs []error) {
	for i := range writes {
		errs[i] = kvadapter.WriteOne(ctx, b.listing, writes[i])
	}
}

func (roundTrips) Server(attune.Key) int { return 0 }

// A round trip for each item would be slower than the writes of a busy cache.
func TestSaveFetchesManyItemsAtATime(t *testing.T) {
	backend := roundTrips{listing{&fakestore.Remote{Store: fakestore.NewStore()}}, new(int)}
	r := open(backend)
	defer r.queue.Close()
	for i := range values.BatchLen + 10 {
		mustApply(t, r, put(keyOf(r, fmt.Sprint(i)), attune.Version(i+1), "v"))
	}
	sv, err := r.Save(0, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	defer sv.Close()
	err = sv.Each(t.Context(), func([]byte, attune.Item) error { return nil })
	if err != nil || sv.Missing() != 0 || *backend.reads != 2 {
		t.Errorf("%d round trips, %d items are missing: %v", *backend.reads, sv.Missing(), err)
	}
}

// Changed items count little until their bytes are fetched, just before the backend overwrites them.
func TestSaveBoundsTheValuesThatItFetches(t *testing.T) {
	const size, limit = 100_000, 300_000
	r := open(listing{&fakestore.Remote{Store: fakestore.NewStore()}})
	defer r.queue.Close()
	var writes []kvadapter.Write
	for i := range 20 {
		writes = append(writes, kvadapter.Write{Key: keyOf(r, fmt.Sprint(i)), Kind: kvadapter.Delete})
		mustApply(t, r, put(writes[i].Key, attune.Version(i+1), strings.Repeat("v", size)))
	}
	sv, err := r.Save(0, limit)
	if err != nil {
		t.Fatal(err)
	}
	defer sv.Close()
	for i := range writes {
		touched := attune.Item{Version: attune.Version(100 + i), Stored: attune.Version(i + 1), Size: size}
		mustApply(t, r, &attune.Change{Key: writes[i].Key, Item: touched})
	}
	sv.beforeWrites(t.Context(), writes)
	if held := sv.held.Load(); held > limit+2*size || !errors.Is(sv.err, ErrSaveBehind) {
		t.Errorf("%d bytes were copied: %v", held, sv.err)
	}
}
