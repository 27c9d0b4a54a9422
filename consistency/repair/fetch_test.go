package repair_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/consistency/repair"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// peer is a node among others.
type peer struct {
	node
	id      uint64
	cluster *cluster.Cluster
	fetcher *repair.Fetcher // nil: it does not respond
	filler  *repair.Backfiller

	position atomic.Uint64 // in the order of all changes
	asked    chan struct{} // signalled whenever it is queried
}

var _ repair.Progress = (*peer)(nil)

func (p *peer) Begun() uint64 { return p.position.Load() }

func (p *peer) Behind(position uint64, _ attune.Key, _ attune.Version) bool {
	sleep.Wake(p.asked)
	return p.position.Load() < position
}

// peers returns n connected controllers. The first asks its peers in order; all but the mute ones
// respond.
func peers(t testing.TB, n int, mute ...int) []*peer {
	t.Helper()
	return peersOf(t, newNode, n, mute...)
}

// peersOf is peers with the nodes that a function makes.
func peersOf(t testing.TB, newNode func() node, n int, mute ...int) []*peer {
	t.Helper()
	var all []*peer
	var seeds []string
	for i := range n {
		id := rand.Uint64() | 1
		c, err := cluster.Open(cluster.Options{
			Name: fmt.Sprint("n", i), ID: id, Kind: "test", Expect: n,
			Peer: "127.0.0.1:0", Gossip: "127.0.0.1:0", Join: seeds, Net: simnet.Loopback(t),
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		c.SetCluster([16]byte{1})
		seeds = []string{c.GossipAddr()}
		all = append(all, &peer{node: newNode(), id: id, cluster: c, asked: make(chan struct{}, 1)})
	}
	others := func() (ms []members.Member) {
		for _, p := range all[1:] {
			ms = append(ms, members.Member{ID: p.id})
		}
		return ms
	}
	for i, p := range all {
		silent := false
		for _, m := range mute {
			silent = silent || m == i
		}
		if !silent {
			t.Cleanup(p.Queue().Close)
			p.fetcher = repair.NewFetcher(p.cluster.Bus, p.Replica, func() ([]members.Member, int) { return others(), 0 }, p, false)
			p.filler = repair.NewBackfiller(p.cluster.Bus, p.Replica, others, nil, zap.NewNop())
		}
		for _, o := range all {
			attunetest.Eventually(t, "all know all", func() bool {
				m, ok := p.cluster.Member(o.id)
				return ok && m.Alive
			})
		}
	}
	return all
}

// lost is a key whose bytes the node's store has lost.
func (p *peer) lost(t testing.TB, text string, v attune.Version, value string) attune.Item {
	t.Helper()
	p.put(t, text, v, value)
	p.store.forget(text)
	it, err := p.Get(t.Context(), p.key(text), nil, false)
	if !errors.Is(err, replica.ErrMissing) {
		t.Fatalf("the bytes of %s are not lost: %v", text, err)
	}
	return it
}

// fetch requests the bytes of an item from the peers.
func (p *peer) fetch(t testing.TB, text string, it attune.Item) (value string, found, sure bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	it, verdict, err := p.fetcher.Repair(ctx, p.key(text), it)
	if err != nil {
		t.Fatal(err)
	}
	return string(it.Value), verdict == repair.Found, verdict != repair.Late
}

// TestLostBytesComeFromAPeerAndAreKept: exactly the requested version, from any peer that has it, and
// only once.
func TestLostBytesComeFromAPeerAndAreKept(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		all := peers(t, 3)
		a, b, c := all[0], all[1], all[2]
		it := a.lost(t, "k", 7, "seven")
		b.put(t, "k", 6, "six")
		c.put(t, "k", 7, "seven")
		if value, found, sure := a.fetch(t, "k", it); value != "seven" || !found || !sure {
			t.Errorf("fetched %q, found %v, sure %v", value, found, sure)
		}
		attunetest.Eventually(t, "the fetched value is stored", func() bool { return a.store.has("k") == 7 })
		if got, err := a.get(t, "k"); got != "seven" || err != nil {
			t.Errorf("the fetched value is %q, %v", got, err)
		}

		// A touch makes a version and no bytes: those of the version before it count.
		touch := attune.Change{Key: c.key("k"), Prior: 7, Item: it}
		touch.Item.Expires = 1 << 42
		c.applied(t, touch, 9)
		a.store.forget("k")
		if value, found, _ := a.fetch(t, "k", it); value != "seven" || !found {
			t.Errorf("a touch hid the bytes: %q, %v", value, found)
		}

		// If the key changes during read repair, the caller gets the fetched bytes, and they do not
		// overwrite newer ones.
		a.put(t, "k", 10, "ten")
		if value, _, _ := a.fetch(t, "k", it); value != "seven" {
			t.Errorf("fetched %q", value)
		}
		if got, err := a.get(t, "k"); got != "ten" || err != nil {
			t.Errorf("old bytes replaced newer ones: %q, %v", got, err)
		}
	})
}

// TestALargeValueMayTakeItsTime: a peer that would be given up for a small one is not for
// what takes long to be read, and sent.
func TestALargeValueMayTakeItsTime(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		all := peers(t, 2)
		a, b := all[0], all[1]
		value := strings.Repeat("v", 8<<20)
		large, small := a.lost(t, "large", 1, value), a.lost(t, "small", 1, "v")
		b.put(t, "large", 1, value)
		b.put(t, "small", 1, "v")
		b.store.before = func(ctx context.Context, verb, _ string) error {
			if verb == "get" {
				select {
				case <-time.After(a.fetcher.Timeout() * 4 / 3):
				case <-ctx.Done():
					return context.Cause(ctx)
				}
			}
			return nil
		}
		if got, _, _ := a.fetch(t, "large", large); got != value {
			t.Errorf("%d bytes of a large one have arrived", len(got))
		}
		if _, found, sure := a.fetch(t, "small", small); found || sure {
			t.Errorf("a small one is waited for (%v), or reported as lost (%v)", found, sure)
		}
	})
}

// TestSureIfAllPeersDeny: a peer denies a value if it never had the key, has another version, or has
// lost the bytes.
func TestSureIfAllPeersDeny(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		all := peers(t, 3)
		a, b, c := all[0], all[1], all[2]
		for key, has := range map[string]func(*peer){
			"absent": func(*peer) {},
			"older":  func(p *peer) { p.put(t, "older", 6, "six") },
			"newer":  func(p *peer) { p.put(t, "newer", 8, "eight") },
			"forgot": func(p *peer) { p.lost(t, "forgot", 7, "seven") },
			"freed": func(p *peer) {
				p.put(t, "freed", 7, "seven")
				p.applied(t, attune.Change{Key: p.key("freed"), Prior: 7, Item: attune.Item{Size: 5, Stored: 7, Expires: 1000}}, 8)
				p.Free(time.Now().UnixMilli(), 1<<20)
				if l := p.Inspect(t.Context(), p.key("freed")); l.State != replica.Freed || l.Item.Stored != 7 {
					t.Fatalf("not freed: %+v", l)
				}
			},
			"deleted": func(p *peer) {
				p.put(t, "deleted", 7, "seven")
				p.applied(t, attune.Change{Key: p.key("deleted"), Prior: 7, Item: attune.Item{Deleted: true}}, 8)
			},
		} {
			it := a.lost(t, key, 7, "seven")
			has(b)
			has(c)
			if value, found, sure := a.fetch(t, key, it); found || !sure {
				t.Errorf("%s: fetched %q, found %v, sure %v", key, value, found, sure)
			}
		}
	})
}

// TestNotSureIfAPeerDoesNotRespond: a peer that cannot respond may have the bytes, even if all others
// deny them.
func TestNotSureIfAPeerDoesNotRespond(t *testing.T) {
	broken := func(err error) func(context.Context, string, string) error {
		return func(context.Context, string, string) error { return err }
	}
	for _, row := range []struct {
		name   string
		mute   []int
		before func(context.Context, string, string) error
	}{
		{"no such handler", []int{1}, nil},
		{"too late", nil, func(ctx context.Context, _, _ string) error { <-ctx.Done(); return context.Cause(ctx) }},
		{"a backend that cannot be reached", nil, broken(kvadapter.ErrUnavailable)},
	} {
		simnet.Run(t, row.name, func(t *testing.T) {
			all := peers(t, 3, row.mute...)
			a, b, c := all[0], all[1], all[2]
			it := a.lost(t, "k", 7, "seven")
			b.put(t, "k", 7, "seven")
			c.lost(t, "k", 7, "seven")
			if row.before != nil {
				b.store.before = row.before
			}
			if value, found, sure := a.fetch(t, "k", it); found || sure {
				t.Errorf("fetched %q, found %v, sure %v", value, found, sure)
			}
			// The next peer has them, so the result is sure.
			if err := c.Values.Restore(t.Context(), c.key("k"), attune.Item{Stored: 7, Value: []byte("seven")}); err != nil {
				t.Fatal(err)
			}
			if value, found, sure := a.fetch(t, "k", it); !found || !sure || value != "seven" {
				t.Errorf("then fetched %q, found %v, sure %v", value, found, sure)
			}
		})
	}
}

// TestALaggingPeerDoesNotDeny: what it is about to have it gives when it has it.
func TestALaggingPeerDoesNotDeny(t *testing.T) {
	for i, row := range []struct {
		name       string
		version    attune.Version // that b stores before it has caught up
		value      string
		sure, late bool
	}{
		{name: "it catches up", version: 7, value: "seven", sure: true},
		{name: "and has it no more", version: 8, sure: true},
		{name: "it does not", late: true},
	} {
		simnet.Run(t, row.name, func(t *testing.T) {
			all := peers(t, 2)
			a, b := all[0], all[1]
			key := fmt.Sprint("k", i)
			it := a.lost(t, key, 7, "seven")
			a.position.Store(uint64(10 + i))
			b.put(t, key, 5, "five")
			var changing sync.WaitGroup
			changing.Go(func() {
				if !row.late {
					<-b.asked
					b.put(t, key, row.version, cmp.Or(row.value, "eight"))
					b.position.Store(uint64(10 + i))
				}
			})
			if value, found, sure := a.fetch(t, key, it); value != row.value || found != (row.value != "") || sure != row.sure {
				t.Errorf("fetched %q, found %v, sure %v", value, found, sure)
			}
			changing.Wait()
		})
	}
}

func TestAPeerThatTimesOutIsAskedAgain(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a := peers(t, 2)[0]
		it := a.lost(t, "k", 5, "value")
		a.position.Store(1) // the peer waits to catch up, and never does
		_, answer, err := a.fetcher.Repair(t.Context(), a.key("k"), it)
		if rounds := a.fetcher.Rounds(); err != nil || answer != repair.Late || rounds != 5 {
			t.Errorf("%+v, %v after %d rounds", answer, err, rounds)
		}
	})
}

// TestFetchEndsWithItsContext, and returns the cause.
func TestFetchEndsWithItsContext(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		all := peers(t, 2)
		a, b := all[0], all[1]
		it := a.lost(t, "k", 7, "seven")
		why := errors.New("enough")
		ctx, cancel := context.WithCancelCause(t.Context())
		b.put(t, "k", 7, "seven")
		b.store.before = func(ctx context.Context, _, _ string) error {
			cancel(why)
			<-ctx.Done()
			return context.Cause(ctx)
		}
		if got, verdict, err := a.fetcher.Repair(ctx, a.key("k"), it); got.Value != nil || verdict != repair.Unknown || !errors.Is(err, why) {
			t.Errorf("fetched %+v, %v", got, err)
		}
	})
}

// TestARequestThatCannotBeReadIsAnError, and not a no.
func TestARequestThatCannotBeReadIsAnError(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		all := peers(t, 2)
		a, b := all[0], all[1]
		const kind = 3*cluster.MinKind + 3
		for _, body := range [][]byte{nil, make([]byte, 7), make([]byte, 16)} {
			answer, err := a.cluster.Call(within(t), b.id, kind, body)
			if remote := (*cluster.RemoteError)(nil); !errors.As(err, &remote) {
				t.Errorf("%d bytes: answered %q, %v", len(body), answer, err)
			}
		}
	})
}

// One peer answers without the value, and gets it while the read waits for a silent one.
func TestValueThatReachesAPeerDuringAReadIsFound(t *testing.T) {
	for _, silent := range []int{1, 2} { // with two, those without the value are no majority
		simnet.Test(t, func(t *testing.T) {
			var nodes []node
			for range 2 {
				k := newServers()
				nodes = append(nodes, filledNode(t, k, 1))
				k.Forget(nodes[0].key("k0").Hash)
			}
			for range silent {
				hung := newStore()
				nodes = append(nodes, filledNode(t, hung, 1))
				hung.before = func(ctx context.Context, _, _ string) error {
					<-ctx.Done()
					return ctx.Err()
				}
			}
			next, stop := iter.Pull(slices.Values(nodes))
			defer stop()
			all := peersOf(t, func() node { n, _ := next(); return n }, len(nodes))
			a, receiver, key := all[0], all[1], all[0].key("k0")
			it := a.Peek(key, false)
			time.AfterFunc(a.fetcher.Timeout()/2, func() {
				receiver.Values.RestoreLater(key, attune.Item{Stored: it.Stored, Value: []byte("value")})
			})
			if value, found, _ := a.fetch(t, "k0", it); !found || value != "value" {
				t.Errorf("with %d silent peers the read has found %q", silent, value)
			}
		})
	}
}
