package values_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/values"
	"github.com/attunekv/attune/test/fakestore"
)

// overServers returns a replica with n items over fake cache servers.
func overServers(t *testing.T, o replica.Options, n int) (*replica.Replica, *fakestore.Expirer) {
	k := fakestore.NewExpirer(func() int64 { return 0 })
	o.Backend = k
	r := replica.Open(o)
	t.Cleanup(r.Queue().Close)
	for i := range n {
		mustApply(t, r, put(keyOf(r, fmt.Sprint("k", i)), attune.Version(10+i), "value"))
	}
	return r, k
}

// evictAll applies removals as an engine does.
func evictAll(r *replica.Replica, removals []attune.Change) {
	for _, c := range removals {
		c.Stamp(c.Prior + 1)
		_, _ = r.Apply(&c)
	}
}

func TestEvictionDeletesTheRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, k := overServers(t, replica.Options{}, 0)
		stored, queued := put(keyOf(r, "stored"), 10, "value"), put(keyOf(r, "queued"), 20, "value")
		mustApply(t, r, stored)
		_, _ = r.Apply(queued)
		evictAll(r, []attune.Change{index.Removal(stored.Key.Hash, 10), index.Removal(queued.Key.Hash, 20)})
		if err := r.AwaitStored(t.Context(), stored); err != nil { // it must not wait for a later write of the key
			t.Error(err)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if len(k.Recs) != 0 || r.Index.BackendBytes() != 0 || r.Values.Used() != 0 {
			t.Errorf("left: %d records that cost %d bytes, and %d bytes of keys", len(k.Recs), r.Index.BackendBytes(), r.Values.Used())
		}
	})
}

func TestEvictionSparesTheRecordOfAPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, k := overServers(t, replica.Options{Shared: func() bool { return true }}, 2)
		own, rewritten := keyOf(r, "k0"), keyOf(r, "k1")
		_ = k.Put(t.Context(), rewritten, kvadapter.Record{Stamp: kvadapter.Stamp{Version: 99}})
		evictAll(r, []attune.Change{index.Removal(own.Hash, 10), index.Removal(rewritten.Hash, 11)})
		time.Sleep(time.Second)
		synctest.Wait()
		if len(k.Recs) != 1 || k.Recs[rewritten.Hash].Stamp.Version != 99 {
			t.Errorf("the servers have %v", k.Recs)
		}
	})
}

// A peer has stored version 20, which has not arrived here, and may touch it after version 30.
func TestTouchSparesTheRecordOfAPeer(t *testing.T) {
	r, k := overServers(t, replica.Options{Shared: func() bool { return true }}, 0)
	key := keyOf(r, "k")
	old := put(key, 10, "old")
	old.Item.Expires = index.Epoch + 1000
	mustApply(t, r, old)
	_ = k.Put(t.Context(), key, kvadapter.Record{Stamp: kvadapter.Stamp{Version: 20}})
	touch := &attune.Change{Key: key, Item: unchanged(r.Peek(key, false)), Prior: 10}
	touch.Item.Expires = 0
	touch.Stamp(30)
	mustApply(t, r, touch)

	values.RenewAll(t.Context(), r.Values)
	if k.Renewals != 0 {
		t.Error("the touch has changed the TTL of the peer's record")
	}
	if err := r.Values.Restore(t.Context(), key, old.Item); err != nil || k.Recs[key.Hash].Stamp.Version != 20 {
		t.Errorf("after a repair the servers have %v: %v", k.Recs, err)
	}
	r.Values.RestoreOver(key, old.Item, 30)
	if err := r.Queue().Drain(t.Context()); err != nil || k.Recs[key.Hash].Stamp.Version != 10 {
		t.Errorf("after RestoreOver the servers have %v: %v", k.Recs, err)
	}
}

// The replica may be cut off, so the age of a record proves nothing.
func TestSweepSparesRecordsWhoseChangesHaveNotArrived(t *testing.T) {
	r, k := overServers(t, replica.Options{Shared: func() bool { return true }}, 0)
	_ = k.Put(t.Context(), keyOf(r, "k"), kvadapter.Record{Stamp: kvadapter.Stamp{Version: 99}})
	for want, horizon := range []attune.Version{98, 99} {
		r.Index.SetCollected(horizon)
		if n, err := values.Sweep(t.Context(), r.Values); n != int64(want) || err != nil {
			t.Errorf("with the horizon %d, %d records are deleted: %v", horizon, n, err)
		}
	}
}

// A backend under load is always behind the index.
func TestQueuedRecordsAreNotLost(t *testing.T) {
	r, _ := overServers(t, replica.Options{}, 0)
	r.Values.HoldBytes()
	_, _ = r.Apply(put(keyOf(r, "k"), 10, "value"))
	r.Values.Check(t.Context(), 0)
	err := values.Audit(t.Context(), r.Values)
	if complete, _ := r.Missing.Completeness(); !complete || err != nil {
		t.Errorf("complete: %t, %v", complete, err)
	}
}

// slowServers take a minute for each batch of writes.
type slowServers struct{ *fakestore.Expirer }

func (k slowServers) WriteMulti(ctx context.Context, writes []kvadapter.Write, errs []error) {
	time.Sleep(time.Minute)
	k.Expirer.WriteMulti(ctx, writes, errs)
}

// A queue that is far too long drops records that no server has rejected.
func TestAnOverrunQueueLeavesTheReplicaIncomplete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := slowServers{fakestore.NewExpirer(func() int64 { return 0 })}
		k.Measurement.ReportsResets = true
		r := replica.Open(replica.Options{Backend: k, Budget: budget.New(8 << 20)})
		defer r.Queue().Close()
		r.Queue().SetPeerCheck(func(context.Context, []attune.Key, []attune.Version) []bool { return nil })
		value := strings.Repeat("v", 100_000)
		for i := 0; r.Queue().Lost() == 0; i++ {
			if complete, _ := r.Missing.Completeness(); !complete || i == 1000 {
				t.Fatalf("after %d writes nothing was dropped; complete: %t", i, complete)
			}
			_, _ = r.Apply(put(keyOf(r, fmt.Sprint("k", i)), 10, value))
		}
		if complete, _ := r.Missing.Completeness(); complete {
			t.Error("the replica is complete without a record")
		}
	})
}
