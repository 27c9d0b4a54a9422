package replica

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/tests/fakestore"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/room"
)

// overServers returns a replica with n items over fake cache servers.
func overServers(t *testing.T, o Options, n int) (*Replica, *fakestore.Expirer) {
	k := fakestore.NewExpirer(func() int64 { return 0 })
	o.Backend = k
	r := Open(o)
	t.Cleanup(r.queue.Close)
	for i := range n {
		mustApply(t, r, put(keyOf(r, fmt.Sprint("k", i)), attune.Version(10+i), "value"))
	}
	return r, k
}

// evictAll applies removals as an engine does.
func (r *Replica) evictAll(_ context.Context, removals []attune.Change) {
	for _, c := range removals {
		c.Stamp(c.Prior + 1)
		_, _ = r.Apply(&c)
	}
}

// maintain runs the background work of r until the test ends.
func maintain(t *testing.T, r *Replica, fetch func(context.Context) error) {
	var running sync.WaitGroup
	running.Go(func() { r.Maintain(t.Context()) })
	running.Go(func() { (&Refill{Replica: r, Fetch: fetch, Remove: r.evictAll}).Run(t.Context()) })
	t.Cleanup(running.Wait)
}

func TestEvictionDeletesTheRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, k := overServers(t, Options{}, 0)
		stored, queued := put(keyOf(r, "stored"), 10, "value"), put(keyOf(r, "queued"), 20, "value")
		mustApply(t, r, stored)
		_, _ = r.Apply(queued)
		r.evictAll(t.Context(), []attune.Change{index.Removal(stored.Key.Hash, 10), index.Removal(queued.Key.Hash, 20)})
		if err := r.AwaitStored(t.Context(), stored); err != nil { // it must not wait for a later write of the key
			t.Error(err)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if len(k.Recs) != 0 || r.Index.BackendBytes() != 0 || r.records.Used() != 0 {
			t.Errorf("left: %d records that cost %d bytes, and %d bytes of keys", len(k.Recs), r.Index.BackendBytes(), r.records.Used())
		}
	})
}

func TestEvictionSparesTheRecordOfAPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, k := overServers(t, Options{Shared: func() bool { return true }}, 2)
		own, rewritten := keyOf(r, "k0"), keyOf(r, "k1")
		_ = k.Put(t.Context(), rewritten, kvadapter.Record{Stamp: kvadapter.Stamp{Version: 99}})
		r.evictAll(t.Context(), []attune.Change{index.Removal(own.Hash, 10), index.Removal(rewritten.Hash, 11)})
		time.Sleep(time.Second)
		synctest.Wait()
		if len(k.Recs) != 1 || k.Recs[rewritten.Hash].Stamp.Version != 99 {
			t.Errorf("the servers have %v", k.Recs)
		}
	})
}

// The replica may be cut off, so the age of a record proves nothing.
func TestSweepSparesRecordsWhoseChangesHaveNotArrived(t *testing.T) {
	r, k := overServers(t, Options{Shared: func() bool { return true }}, 0)
	_ = k.Put(t.Context(), keyOf(r, "k"), kvadapter.Record{Stamp: kvadapter.Stamp{Version: 99}})
	for want, horizon := range []attune.Version{98, 99} {
		r.Index.SetCollected(horizon)
		if n, err := r.cleaner.sweepExpirer(t.Context()); n != int64(want) || err != nil {
			t.Errorf("with the horizon %d, %d records are deleted: %v", horizon, n, err)
		}
	}
}

// A backend under load is always behind the index.
func TestQueuedRecordsAreNotLost(t *testing.T) {
	r, _ := overServers(t, Options{}, 0)
	r.HoldBytes()
	_, _ = r.Apply(put(keyOf(r, "k"), 10, "value"))
	r.CheckServers(t.Context(), 0)
	err := r.auditor.audit(t.Context())
	if complete, _ := r.Completeness(); !complete || err != nil {
		t.Errorf("complete: %t, %v", complete, err)
	}
}

func TestLostItemsStayUntilAllPeersHaveAnswered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, k := overServers(t, Options{}, 100)
		silent, answers := errors.New("a peer is silent"), time.Now().Add(time.Minute)
		maintain(t, r, func(ctx context.Context) error {
			if time.Now().Before(answers) {
				return silent
			}
			return r.Restore(ctx, keyOf(r, "k0"), attune.Item{Stored: 10, Value: []byte("value")})
		})
		for i := range 50 {
			k.Forget(keyOf(r, fmt.Sprint("k", i)).Hash)
		}
		time.Sleep(50 * time.Second)
		if complete, blocked := r.Completeness(); complete || blocked != silent || r.Len() != 100 {
			t.Errorf("while a peer is silent: complete %t, %v, %d items", complete, blocked, r.Len())
		}
		time.Sleep(50 * time.Second)
		if complete, blocked := r.Completeness(); !complete || blocked != nil || r.Len() != 51 {
			t.Errorf("afterwards: complete %t, %v, %d items", complete, blocked, r.Len())
		}
		mustGet(t, r, keyOf(r, "k0"), "value")
	})
}

// The index of release 5a419e6 has no keys, and may have no room for them.
func TestFullIndexOpensWhole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const items = 2000
		old, k := overServers(t, Options{}, items)
		r := Open(Options{Backend: k})
		t.Cleanup(r.queue.Close)
		mustInstall(t, r, snapshot(t, old))
		r.Resize(r.Usage()+10_000, 0)
		maintain(t, r, nil)
		time.Sleep(time.Minute)
		listed := 0
		err := r.Scan(t.Context(), func([]byte, attune.Item) bool { listed++; return true })
		if complete, _ := r.Completeness(); !complete || r.Over() || listed != items || err != nil {
			t.Errorf("complete %t, over the limit %t, %d items listed, %v", complete, r.Over(), listed, err)
		}
	})
}

func TestBoundFollowsLosses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const mib = 1 << 20
		var c Capacity
		member := func(policy Eviction, share float64) *Replica {
			r, _ := overServers(t, Options{Capacity: &c, Eviction: policy}, 0)
			t.Cleanup(c.join(r))
			r.SetShare(share)
			return r
		}
		full, other, lasting := member(Adaptive, 0.5), member(Adaptive, 0.25), member(None, 0.25)
		inside[atomic.Int64](&full.Index, "backendUsage").Store(128 * mib)
		inside[atomic.Int64](&other.Index, "backendUsage").Store(64 * mib)
		m := kvadapter.Measurement{Capacity: 256 * mib, Memory: 256 * mib}
		want := func(when string, r *Replica, mibs int64) {
			t.Helper()
			c.measured(m)
			if got := r.capacity() / mib; got != mibs {
				t.Errorf("%s: %d MiB, want %d", when, got, mibs)
			}
		}
		loseAll := func() {
			for range 20 {
				c.lower(128 * mib)
			}
		}
		want("at first", full, 128)
		(&Member{Replica: lasting, Kind: room.Servers}).Grant(room.Grant{Limit: 0.5, Part: 0.25})
		if got := lasting.Stats().Capacity; got != 64*mib {
			t.Errorf("a shard that may borrow reports %d bytes", got)
		}
		lasting.SetShare(0.25)
		c.lower(42 * mib)
		want("after a loss", full, 100)
		want("another shard", other, 50)
		want("a shard without eviction", lasting, 64)
		time.Sleep(time.Minute)
		want("a minute later", full, 124)
		loseAll()
		want("in a flooded server", full, 16)
		time.Sleep(4 * time.Minute)
		m.HasRoom = true
		want("after the flood", full, 128)
		loseAll()
		want("after a change of sizes", full, 96)
		for range lossyAudits - 1 {
			if why := full.ServersEvicting(); why != "" {
				t.Errorf("before losses recur: %s", why)
			}
			time.Sleep(time.Second)
			loseAll()
		}
		m.FixedPages, m.Evictions = true, 1
		want("if the pages never move", full, 0)
		want("a shard without eviction beside it", lasting, 64)
		if why := full.ServersEvicting(); why != fixedPagesAdvice {
			t.Errorf("after losses have recurred: %q", why)
		}
		m.FixedPages = false
		c.reset()
		m.Capacity, m.Moving = 512*mib, true
		want("while records move to a new server", full, 128)
		m.Moving = false
		want("after the move", full, 256)
	})
}

// Behind a proxy, the items of a saved index cannot be checked. They stay, and a pod that waits for its backend starts.
func TestItemsStayIfServersCannotList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, k := overServers(t, Options{}, 100)
		synctest.Wait()
		k.Down = true // listings and writes fail, reads do not
		r := Open(Options{Backend: k})
		t.Cleanup(r.queue.Close)
		mustInstall(t, r, snapshot(t, old))
		maintain(t, r, nil)
		time.Sleep(time.Minute)
		if complete, blocked := r.Completeness(); !complete || !errors.Is(blocked, ErrUnlisted) || r.Len() != 100 {
			t.Errorf("complete %t, %v, %d items", complete, blocked, r.Len())
		}
		mustGet(t, r, keyOf(r, "k0"), "value")
	})
}
