package replica

import (
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/test/fakestore"
)

// A write between the lookup in the index and the read of the backend is not reported as a lost value.
func TestInspectDuringWrites(t *testing.T) {
	for _, c := range []struct {
		name    string
		writes  attune.Version // how many reads of the backend a write precedes
		deletes bool
		state   State
		bytes   Where // InStore stands for InMemory, too
		err     error
	}{
		{"overwritten", 3, false, Present, InStore, nil},
		{"deleted", 1, true, Absent, Nowhere, nil},
		{"overwritten all the time", maxReads, false, Present, Unknown, ErrBusy},
	} {
		inMemory, external := fakestore.NewMemory(), &fakestore.Remote{Store: fakestore.NewStore()}
		for _, b := range []struct {
			name    string
			backend kvadapter.Backend
			store   *fakestore.Store
			stored  Where
		}{{"memory", inMemory, inMemory.Store, InMemory}, {"remote", external, external.Store, InStore}} {
			t.Run(c.name+", "+b.name, func(t *testing.T) {
				r := Open(Options{Backend: b.backend, Gen: 1})
				key, version := keyOf(r, "k"), attune.Version(1)
				write := func(change *attune.Change) {
					mustApply(t, r, change)
					if err := r.AwaitStored(t.Context(), change); err != nil {
						t.Fatal(err)
					}
				}
				write(put(key, version, "value"))
				b.store.BeforeGet = func() {
					if version > c.writes {
						return
					}
					version++
					if c.deletes {
						write(deleteOf(key, version))
					} else {
						write(put(key, version, "value"))
					}
				}

				want := c.bytes
				if want == InStore {
					want = b.stored
				}
				l := r.Inspect(t.Context(), key)
				if l.State != c.state || l.Bytes != want || l.Err != c.err {
					t.Errorf("%+v, want %s, %q and the error %v", l, c.state, want, c.err)
				}
				if want == b.stored && l.Item.Version != version {
					t.Errorf("the version is %d, want %d", l.Item.Version, version)
				}
			})
		}
	}
}
