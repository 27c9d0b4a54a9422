package repair_test

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/repair"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/test/fakestore"
	"github.com/attunekv/attune/test/simnet"
)

const (
	auditedItems = 100 // more than a sample has
	auditTakes   = time.Minute
	listingTakes = 2 * time.Second
)

// largeServers take long for an audit.
type largeServers struct {
	*fakestore.Expirer
	audits atomic.Int64
}

func (k *largeServers) Probe(ctx context.Context, wanted []kvadapter.Expected, errs []error) {
	if len(wanted) >= auditedItems {
		k.audits.Add(1)
		select {
		case <-time.After(auditTakes):
		case <-ctx.Done():
		}
	}
	k.Expirer.Probe(ctx, wanted, errs)
}

// laggard is a replica that gets entries from a peer before their values, as after a pause.
type laggard struct {
	node
	servers *largeServers
	ahead   node
	// requested is closed when the peer first reads a value.
	requested chan struct{}
}

func newLaggard(t *testing.T) laggard {
	disk, servers := newStore(), &largeServers{Expirer: newServers()}
	requested := make(chan struct{})
	noteRequest := sync.OnceFunc(func() { close(requested) })
	disk.before = func(_ context.Context, verb, _ string) error {
		switch verb {
		case "scan":
			time.Sleep(listingTakes)
		case "get":
			noteRequest()
			time.Sleep(time.Millisecond)
		}
		return nil
	}
	l := laggard{servers: servers, ahead: filledNode(t, durable{disk}, 0), requested: requested,
		Replica: replica.Open(replica.Options{Backend: servers, Tombstones: true})}
	t.Cleanup(l.Queue().Close)
	for i := range auditedItems {
		l.merge(t, fmt.Sprint("k", i), []byte("value"))
	}
	next, stop := iter.Pull(slices.Values([]node{l.node, l.ahead}))
	defer stop()
	a := peersOf(t, func() node { n, _ := next(); return n }, 2)[0]
	l.maintain(t, func(ctx context.Context, _ *replica.Replica, remove repair.Remove) {
		a.filler.Run(ctx, 0, a.fetcher, remove)
	})
	time.Sleep(10 * time.Second)
	return l
}

// merge adds an item. Without a value, only its entry arrives.
func (l laggard) merge(t *testing.T, key string, value []byte) {
	change := attune.Change{Key: l.key(key), Prior: attune.AnyVersion, Item: attune.Item{Value: value, Size: len("value")}}
	change.Stamp(1)
	if _, _, _, err := l.Merge(&change, false, 0); err != nil {
		t.Fatal(err)
	}
}

// arrive adds an entry whose value the peer has.
func (l laggard) arrive(t *testing.T, key string) {
	l.ahead.put(t, key, 1, "value")
	l.merge(t, key, nil)
}

func (l laggard) mustBeComplete(t *testing.T, audits int64) {
	t.Helper()
	complete, blocked := l.Missing.Completeness()
	missing, _ := l.Missing.List()
	if !complete || missing > 0 || l.servers.audits.Load() != audits {
		t.Errorf("complete %t, %v, %d missing, %d audits", complete, blocked, missing, l.servers.audits.Load())
	}
}

func TestTheSearchDoesNotWaitForARoutineAudit(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		l := newLaggard(t)
		l.arrive(t, "read")
		if _, err := l.get(t, "read"); err == nil {
			t.Fatal("the value has come with its entry")
		}
		time.Sleep(auditTakes / 4)
		l.arrive(t, "later")
		time.Sleep(auditTakes / 4)
		l.mustBeComplete(t, 1)
		l.mustHave(t, "later")
	})
}

func TestArrivalsDuringARoundCostNoAudit(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		l := newLaggard(t)
		l.arrive(t, "first")
		<-l.requested
		l.arrive(t, "after the listing")
		time.Sleep(auditTakes / 4)
		l.mustBeComplete(t, 0)
	})
}

func TestArrivalsDoNotPutOffANeededListing(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		l := newLaggard(t)
		for i := range 7 { // more than arrive during a round, but fewer than twice as many
			l.merge(t, fmt.Sprint("unknown to the peer", i), nil)
		}
		for i := range 40 {
			key := fmt.Sprint("later", i)
			l.ahead.put(t, key, 1, "value")
			change := attune.Change{Key: l.key(key), Prior: attune.AnyVersion, Item: attune.Item{Size: len("value")}}
			change.Stamp(1)
			l.MergeAll(slices.Values([]attune.Change{change}), 0, func(*attune.Change, index.Mark, index.Mark, bool, error) {})
			time.Sleep(listingTakes / 4)
		}
		if n := l.servers.audits.Load(); n != 1 {
			t.Errorf("%d audits have begun", n)
		}
	})
}

func TestTheSearchWaitsForAnAuditThatExpectsLosses(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		l := newLaggard(t)
		for i := range auditedItems {
			key := fmt.Sprint("k", i)
			l.ahead.put(t, key, 1, "value")
			if i%10 != 0 {
				continue
			}
			if err := l.servers.Delete(t.Context(), l.key(key)); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(auditTakes / 4)
		l.arrive(t, "later")
		time.Sleep(auditTakes / 4)
		select {
		case <-l.requested:
			t.Fatal("the peer was asked before the audit had found what is missing")
		default:
		}
		time.Sleep(auditTakes)
		l.mustHave(t, "k0")
		l.mustHave(t, "later")
	})
}
