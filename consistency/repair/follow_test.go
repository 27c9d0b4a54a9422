package repair_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/repair"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/values"
	"github.com/attunekv/attune/test/fakestore"
	"github.com/attunekv/attune/test/simnet"
)

// filledNode returns a replica with n items over a backend.
func filledNode(t *testing.T, k kvadapter.Backend, n int) node {
	r := node{Replica: replica.Open(replica.Options{Backend: k})}
	t.Cleanup(r.Queue().Close)
	for i := range n {
		r.put(t, fmt.Sprint("k", i), attune.Version(10+i), "value")
	}
	return r
}

// durable is a store that counts as a disk.
type durable struct{ *store }

func (durable) Sync(context.Context) error { return nil }

func newServers() *fakestore.Expirer { return fakestore.NewExpirer(func() int64 { return 0 }) }

// restarted returns a replica with the index of old, which has no keys.
func restarted(t *testing.T, old node, k kvadapter.Backend) node {
	r := filledNode(t, k, 0)
	snapshot, err := old.Transfer.IndexSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer snapshot.Close()
	var state bytes.Buffer
	_, err = snapshot.WriteTo(&state)
	if err := errors.Join(err, r.Transfer.Install(&state)); err != nil {
		t.Fatal(err)
	}
	return r
}

// evictAll applies removals as an engine does.
func (n node) evictAll(_ context.Context, removals []attune.Change) {
	for _, c := range removals {
		c.Stamp(c.Prior + 1)
		_, _ = n.Apply(&c)
	}
}

// maintain runs the background work of a store, and a search, until the test ends.
func (n node) maintain(t *testing.T, search func(context.Context, *replica.Replica, repair.Remove)) {
	var running sync.WaitGroup
	running.Go(func() { n.Values.Maintain(t.Context()) })
	running.Go(func() { search(t.Context(), n.Replica, n.evictAll) })
	t.Cleanup(running.Wait)
}

func (n node) mustHave(t *testing.T, key string) {
	t.Helper()
	if value, err := n.get(t, key); value != "value" || err != nil {
		t.Errorf("%s is %q, %v", key, value, err)
	}
}

func TestLostItemsStayUntilAllPeersHaveAnswered(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		k, disk := newServers(), newStore()
		other := filledNode(t, durable{disk}, 100)
		for i := 1; i < 50; i++ {
			disk.forget(fmt.Sprint("k", i))
		}
		r := filledNode(t, k, 100)
		next, stop := iter.Pull(slices.Values([]node{r, other}))
		defer stop()
		a := peersOf(t, func() node { n, _ := next(); return n }, 2)[0]
		silent, answers := errors.New("a peer is silent"), time.Now().Add(time.Minute)
		disk.before = func(context.Context, string, string) error {
			if time.Now().Before(answers) {
				return silent
			}
			return nil
		}
		r.maintain(t, func(ctx context.Context, _ *replica.Replica, remove repair.Remove) {
			a.filler.Run(ctx, 0, a.fetcher, remove)
		})
		for i := range 50 {
			k.Forget(r.key(fmt.Sprint("k", i)).Hash)
		}
		time.Sleep(50 * time.Second)
		if complete, blocked := r.Missing.Completeness(); complete || !strings.Contains(fmt.Sprint(blocked), silent.Error()) || r.Len() != 100 {
			t.Errorf("while a peer is silent: complete %t, %v, %d items", complete, blocked, r.Len())
		}
		time.Sleep(50 * time.Second)
		if complete, blocked := r.Missing.Completeness(); !complete || blocked != nil || r.Len() != 51 {
			t.Errorf("afterwards: complete %t, %v, %d items", complete, blocked, r.Len())
		}
		r.mustHave(t, "k0")
	})
}

// The index of release 5a419e6 has no keys, and may have no room for them.
func TestFullIndexOpensWhole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const items = 2000
		k := newServers()
		old := filledNode(t, k, items)
		r := restarted(t, old, k)
		r.Resize(r.Room.Usage()+10_000, 0)
		r.maintain(t, repair.RunAlone)
		time.Sleep(time.Minute)
		listed := 0
		err := r.Scan(t.Context(), func([]byte, attune.Item) bool { listed++; return true })
		if complete, _ := r.Missing.Completeness(); !complete || r.Room.Over() || listed != items || err != nil {
			t.Errorf("complete %t, over the limit %t, %d items listed, %v", complete, r.Room.Over(), listed, err)
		}
	})
}

// Behind a proxy, the items of a saved index cannot be checked. They stay, and a pod that waits for its backend starts.
func TestItemsStayIfServersCannotList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newServers()
		old := filledNode(t, k, 100)
		synctest.Wait()
		k.Down = true // listings and writes fail, reads do not
		r := restarted(t, old, k)
		r.maintain(t, repair.RunAlone)
		time.Sleep(time.Minute)
		if complete, blocked := r.Missing.Completeness(); !complete || !errors.Is(blocked, values.ErrUnlisted) || r.Len() != 100 {
			t.Errorf("complete %t, %v, %d items", complete, blocked, r.Len())
		}
		r.mustHave(t, "k0")
	})
}

// The probes of a round find values missing, and the same round fetches them. A second one would wait as long as the first took.
func TestRestartedReplicaIsCompleteAfterOneRound(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		k, disk := newServers(), newStore()
		r := restarted(t, filledNode(t, k, 100), k)
		for i := range 10 {
			k.Forget(r.key(fmt.Sprint("k", i)).Hash)
		}
		next, stop := iter.Pull(slices.Values([]node{r, filledNode(t, durable{disk}, 100)}))
		defer stop()
		a := peersOf(t, func() node { n, _ := next(); return n }, 2)[0]
		const listing = 10 * time.Second
		disk.before = func(_ context.Context, verb, _ string) error {
			if verb == "scan" {
				time.Sleep(listing)
			}
			return nil
		}
		r.maintain(t, func(ctx context.Context, _ *replica.Replica, remove repair.Remove) {
			a.filler.Run(ctx, 0, a.fetcher, remove)
		})
		time.Sleep(listing + listing/2)
		if complete, blocked := r.Missing.Completeness(); !complete {
			t.Errorf("it is not complete: %v", blocked)
		}
		r.mustHave(t, "k0")
	})
}
