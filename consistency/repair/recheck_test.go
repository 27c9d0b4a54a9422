package repair_test

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"sync/atomic"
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

const (
	stallingItems = 10_000
	probeTakes    = time.Millisecond // for each record, so an audit takes 10 s
	sampledMost   = 32               // a probe of more records is not a sample
)

// stallingServers fail writes or probes on demand, and count the probed records apart from samples.
type stallingServers struct {
	*fakestore.Expirer
	writesFail, probesFail atomic.Bool
	down                   atomic.Bool // a server does not report its statistics
	probed                 atomic.Int64
	tooLarge               atomic.Int64 // counts the writes of the key "large", which fail
}

func (k *stallingServers) WriteMulti(ctx context.Context, writes []kvadapter.Write, errs []error) {
	for i := range writes {
		switch {
		case k.writesFail.Load():
			errs[i] = kvadapter.ErrUnavailable
		case string(writes[i].Key.Text) == "large":
			k.tooLarge.Add(1)
			errs[i] = kvadapter.ErrTooLarge
		default:
			errs[i] = k.Write(ctx, &writes[i])
		}
	}
}

func (k *stallingServers) Probe(ctx context.Context, wanted []kvadapter.Expected, errs []error) {
	if k.probesFail.Load() {
		for i := range errs {
			errs[i] = kvadapter.ErrUnavailable
		}
		return
	}
	k.Expirer.Probe(ctx, wanted, errs)
	if len(wanted) > sampledMost {
		k.probed.Add(int64(len(wanted)))
		time.Sleep(probeTakes * time.Duration(len(wanted)))
	}
}

func (k *stallingServers) Measure(context.Context, time.Duration) (kvadapter.Measurement, error) {
	if k.down.Load() {
		return k.Measured(), kvadapter.ErrUnavailable
	}
	return k.Measured(), nil
}

// report changes the statistics.
func (k *stallingServers) report(change func(*kvadapter.Measurement)) {
	k.Noting.Lock()
	defer k.Noting.Unlock()
	change(&k.Measurement)
}

func restart(m *kvadapter.Measurement) { m.Resets++ }

// stalling is a replica over stallingServers, whose peer has all values.
type stalling struct {
	node
	servers *stallingServers
	peer    node
	// peerFails makes the backend of the peer fail.
	peerFails atomic.Bool
}

// These are the statistics of kinds of servers.
var (
	limitedServer   = kvadapter.Measurement{ReportsResets: true, Capacity: 1 << 40}
	unlimitedServer = kvadapter.Measurement{ReportsResets: true}
	proxy           = kvadapter.Measurement{}
)

func newStalling(t *testing.T, statistics kvadapter.Measurement) *stalling {
	s := &stalling{servers: &stallingServers{Expirer: newServers()}}
	disk := newStore()
	disk.before = func(context.Context, string, string) error {
		if s.peerFails.Load() {
			return kvadapter.ErrUnavailable
		}
		return nil
	}
	s.servers.Measurement = statistics
	s.node, s.peer = filledNode(t, s.servers, stallingItems), filledNode(t, durable{disk}, stallingItems)
	next, stop := iter.Pull(slices.Values([]node{s.node, s.peer}))
	defer stop()
	a := peersOf(t, func() node { n, _ := next(); return n }, 2)[0]
	s.maintain(t, func(ctx context.Context, _ *replica.Replica, remove repair.Remove) {
		a.filler.Run(ctx, 0, a.fetcher, remove)
	})
	time.Sleep(5500 * time.Millisecond) // until between two polls
	return s
}

// dropWrites adds n items whose writes fail until the queue leaves them to the peer.
func (s *stalling) dropWrites(t *testing.T, n int64) {
	s.servers.writesFail.Store(true)
	defer s.servers.writesFail.Store(false)
	before := s.Queue().Lost()
	for i := range n {
		s.peer.put(t, fmt.Sprint("new", before+i), 1, "value")
	}
	for i := range n {
		s.apply(t, fmt.Sprint("new", before+i), 1, "value")
	}
	for s.Queue().Lost() < before+n {
		time.Sleep(10 * time.Millisecond)
	}
}

// awaitComplete fails unless the servers have a record of each item when the replica first counts as complete.
func (s *stalling) awaitComplete(t *testing.T) {
	t.Helper()
	for end := time.Now().Add(10 * time.Minute); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		s.Values.Check(t.Context(), 0)
		if complete, _ := s.Missing.Completeness(); !complete {
			continue
		}
		records := 0
		count := func([]byte) bool {
			records++
			return true
		}
		if err := s.servers.Keys(t.Context(), count); err != nil || records != s.Len() || s.Len() < stallingItems {
			t.Errorf("the servers have %d records for %d items: %v", records, s.Len(), err)
		}
		return
	}
	t.Fatal("the replica does not become complete")
}

func TestOnlyTheRecordsOfFailedWritesAreProbed(t *testing.T) {
	for name, c := range map[string]struct {
		statistics kvadapter.Measurement
		dropped    int64
		audited    bool
	}{
		"a few":          {statistics: limitedServer, dropped: 100},
		"many":           {statistics: limitedServer, dropped: 2000},
		"behind a proxy": {statistics: proxy, dropped: 100, audited: true},
	} {
		simnet.Run(t, name, func(t *testing.T) {
			s := newStalling(t, c.statistics)
			s.dropWrites(t, c.dropped)
			s.awaitComplete(t)
			if probed := s.servers.probed.Load(); (probed >= stallingItems) != c.audited {
				t.Errorf("%d records were probed", probed)
			}
		})
	}
}

func TestAFailedRepairIsRechecked(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		const lost = 100
		s := newStalling(t, limitedServer)
		s.servers.writesFail.Store(true)
		for i := range lost {
			key := s.key(fmt.Sprint("k", i))
			s.servers.Forget(key.Hash)
			if s.Values.Restore(t.Context(), key, attune.Item{Stored: attune.Version(10 + i), Value: []byte("value")}) == nil {
				t.Fatal("the write has not failed")
			}
		}
		s.servers.writesFail.Store(false)
		s.awaitComplete(t)
		if probed := s.servers.probed.Load(); probed > 3*lost {
			t.Errorf("%d records were probed", probed)
		}
	})
}

func TestAFailedRepairWithoutRoomForItsKeyIsAudited(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		s := newStalling(t, limitedServer)
		s.peerFails.Store(true)
		s.servers.Forget(s.key("k0").Hash)
		s.servers.report(restart)
		time.Sleep(15 * time.Second)
		s.Resize(1, 0)
		s.servers.writesFail.Store(true)
		s.peerFails.Store(false)
		time.Sleep(30 * time.Second)
		s.servers.writesFail.Store(false)
		s.awaitComplete(t)
	})
}

func TestNoRecheckBeginsWhileAServerIsDown(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		s := newStalling(t, limitedServer)
		s.servers.down.Store(true)
		s.dropWrites(t, 100)
		time.Sleep(time.Minute)
		if probed := s.servers.probed.Load(); probed > 0 {
			t.Errorf("%d records were probed", probed)
		}
		s.servers.down.Store(false)
		s.awaitComplete(t)
	})
}

// The next failure comes before the pause after each recheck has ended.
func TestRechecksDoNotGrowWithEarlierFailures(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		const dropped, rounds = 1000, 8
		s := newStalling(t, limitedServer)
		for range rounds {
			s.dropWrites(t, dropped)
			time.Sleep(20 * time.Second)
		}
		s.awaitComplete(t)
		t.Log(s.servers.probed.Load())
		if probed := s.servers.probed.Load(); probed > 4*rounds*dropped { // twice each, and as many false positives
			t.Errorf("%d records were probed", probed)
		}
	})
}

func TestARecheckThatFailsIsRepeated(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		const dropped = 100
		s := newStalling(t, limitedServer)
		s.servers.probesFail.Store(true)
		s.dropWrites(t, dropped)
		time.Sleep(10 * time.Second)
		s.servers.probesFail.Store(false)
		s.awaitComplete(t)
		if probed := s.servers.probed.Load(); probed > 3*dropped {
			t.Errorf("%d records were probed", probed)
		}
	})
}

// Peers give up a value sooner if the servers have evicted it.
func TestADroppedWriteIsNoEviction(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		const dropped = 100
		s := newStalling(t, limitedServer)
		s.dropWrites(t, dropped)
		ids := make([]values.ID, dropped)
		for i := range ids {
			ids[i] = values.ID{Hash: s.key(fmt.Sprint("new", i)).Hash, Stored: 1}
		}
		s.peerFails.Store(true) // so that the values stay missing
		want := slices.Repeat([]values.Vote{values.VoteMissing}, dropped)
		for range 2 { // before and after the recheck
			if votes := s.Values.Votes(t.Context(), ids); !slices.Equal(votes, want) {
				t.Errorf("the votes are %v", votes)
			}
			time.Sleep(3 * time.Second)
		}
	})
}

func TestAnAuditTakesDroppedWritesForNoLackOfRoom(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		s := newStalling(t, limitedServer)
		capacity := s.Values.Capacity()
		s.servers.report(func(m *kvadapter.Measurement) { m.Evictions++ }) // of another program
		time.Sleep(2 * time.Second)
		s.dropWrites(t, 100)
		s.awaitComplete(t)
		if now := s.Values.Capacity(); now != capacity || s.servers.probed.Load() < stallingItems {
			t.Errorf("the capacity has gone from %d to %d, after %d probes", capacity, now, s.servers.probed.Load())
		}
	})
}

func TestDroppedWritesGiveAServerWithoutALimitNone(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		s := newStalling(t, unlimitedServer)
		for range 4 {
			s.servers.report(restart)
			time.Sleep(2 * time.Second)
			s.dropWrites(t, 100)
			time.Sleep(15 * time.Second)
			if capacity := s.Values.Capacity(); capacity != 0 {
				t.Fatalf("the capacity is %d", capacity)
			}
		}
	})
}

// The search would otherwise list the keys of a peer, although most values are missing.
func TestAfterARestartTheAuditComesFirst(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		const dropped = 100
		s := newStalling(t, limitedServer)
		s.servers.probesFail.Store(true)
		s.dropWrites(t, dropped)
		time.Sleep(2 * time.Second)
		s.servers.probesFail.Store(false)
		s.servers.report(restart)
		s.Values.Check(t.Context(), 0)
		synctest.Wait()
		if probed := s.servers.probed.Load(); probed <= 3*dropped {
			t.Errorf("the first probe is for %d records", probed)
		}
	})
}

func TestAnAuditOutlastsAStall(t *testing.T) {
	for name, c := range map[string]struct {
		after, lasts time.Duration
		repeated     bool
	}{
		"a short one":          {after: 6 * time.Second, lasts: 3 * time.Second},
		"a long one":           {after: 7 * time.Second, lasts: 7 * time.Second, repeated: true},
		"longer than the work": {after: time.Second, lasts: 4 * time.Second, repeated: true},
	} {
		simnet.Run(t, name, func(t *testing.T) {
			s := newStalling(t, limitedServer)
			s.servers.report(restart)
			s.Values.Check(t.Context(), 0)
			time.Sleep(c.after)
			s.servers.probesFail.Store(true)
			time.Sleep(c.lasts)
			s.servers.probesFail.Store(false)
			s.awaitComplete(t)
			if probed := s.servers.probed.Load(); probed < stallingItems || (probed > stallingItems) != c.repeated {
				t.Errorf("%d records were probed", probed)
			}
		})
	}
}

func TestAnAuditWaitsOnlyOnceForAServerThatDies(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		s := newStalling(t, limitedServer)
		s.servers.report(restart)
		s.Values.Check(t.Context(), 0)
		time.Sleep(2 * time.Second)
		s.servers.probesFail.Store(true)
		time.Sleep(3 * time.Second)
		if s.Missing.Outlook().Auditing {
			t.Error("the search still waits for the audit")
		}
	})
}

func TestALateDeletionIsFound(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		s := newStalling(t, limitedServer)
		key := s.key("k0")
		s.servers.writesFail.Store(true)
		s.Values.Delete(key, 11)
		time.Sleep(time.Second)
		s.servers.writesFail.Store(false)
		s.peer.put(t, "k0", 12, "value")
		s.put(t, "k0", 12, "value")
		time.Sleep(3 * time.Second)
		s.servers.Forget(key.Hash)
		time.Sleep(15 * time.Second)
		s.mustHave(t, "k0")
	})
}

func TestAValueThatIsTooLargeIsFetchedRarely(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		s := newStalling(t, limitedServer)
		s.peer.put(t, "large", 1, "value")
		s.apply(t, "large", 1, "value")
		time.Sleep(20 * time.Second)
		before := s.servers.tooLarge.Load()
		time.Sleep(time.Minute)
		if writes := s.servers.tooLarge.Load() - before; writes > 1 {
			t.Errorf("it was written %d times in a minute", writes)
		}
	})
}

// Without statistics, losses in three audits in a row mean a lack of room, unless a failure explains them.
func TestASecondRestartBehindAProxyEvictsNothing(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		const servers = 4
		s := newStalling(t, proxy)
		empty := func(server int) {
			for i := server; i < stallingItems; i += servers {
				s.servers.Forget(s.key(fmt.Sprint("k", i)).Hash)
			}
		}
		empty(0)
		for s.servers.probed.Load() <= stallingItems { // until the second audit
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(5 * time.Second)
		s.servers.probesFail.Store(true)
		empty(1)
		time.Sleep(1500 * time.Millisecond)
		s.servers.probesFail.Store(false)
		s.awaitComplete(t)
		if capacity := s.Values.Capacity(); capacity != 0 {
			t.Errorf("the capacity is %d", capacity)
		}
	})
}
