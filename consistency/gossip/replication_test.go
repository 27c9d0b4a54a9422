package gossip

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/internal/resource/pressure"
	"github.com/attunekv/attune/kvadapter"
)

// A delayed flush and an expiry take effect on all members, and not before their time.
func TestFlushAndExpiryAtAllMembers(t *testing.T) {
	bothLevels(t, 3, func(t *testing.T, s *ownerNet) {
		a := s.nodes[0]
		a.running.Go(a.sweep)
		lastsASecond := func(key string) {
			time.Sleep(900 * time.Millisecond)
			for _, x := range s.nodes {
				x.want(key, "v")
			}
			time.Sleep(200 * time.Millisecond)
			for _, x := range s.nodes {
				x.wantMiss(key)
			}
		}
		a.set("flushed", "v")
		a.flushAll(1)
		lastsASecond("flushed")
		op := a.op(attune.Set, "short", "v")
		op.Exptime = 1
		a.wantStatus(a.one(op), attune.Stored)
		lastsASecond("short")
	})
}

// TestWriteAcks: with enough members each write waits for them; with too few it fails at its
// deadline, with the reason.
func TestWriteAcks(t *testing.T) {
	for name, want := range map[string]int{"two": 2, "all": All} {
		t.Run(name, func(t *testing.T) {
			ownerCluster(t, 3, false, func(t *testing.T, s *ownerNet) {
				a := s.nodes[0]
				a.writeAcks(want)
				for i := range 20 {
					a.wantStatus(a.one(a.op(attune.Set, "k", fmt.Sprint(i))), attune.Stored)
					got := 0
					for _, x := range s.nodes {
						if string(x.get("k").Item.Value) == fmt.Sprint(i) {
							got++
						}
					}
					if got < min(want, 3) {
						t.Errorf("acknowledged, and %d have it", got)
					}
				}
				s.kill(1)
				res := a.submit(400*time.Millisecond, a.op(attune.Set, "l", "v"))[0]
				if want == 2 {
					a.wantStatus(res, attune.Stored)
					s.kill(2)
					res = a.submit(400*time.Millisecond, a.op(attune.Set, "l", "v"))[0]
				}
				if res.Status != attune.Failed || res.Err == nil || !strings.Contains(res.Err.Error(), "write-acks") {
					t.Errorf("with too few: %+v", res)
				}
				a.want("l", "v") // the write was reported as applied
				if st := a.Status(); st.Waiting != 0 {
					t.Errorf("%d wait still", st.Waiting)
				}
			})
		})
	}
}

// stalled is a backend that stores nothing until resume is closed.
type stalled struct {
	*remote
	resume chan struct{}
}

func (b stalled) Put(ctx context.Context, key attune.Key, rec kvadapter.Record) error {
	<-b.resume
	return b.remote.Put(ctx, key, rec)
}

// TestBackpressureOfPeers: one slow backend applies backpressure on all controllers,
// which leaves room for the clients of its own controller.
func TestBackpressureOfPeers(t *testing.T) {
	for _, causal := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			backend := stalled{newRemote(), make(chan struct{})}
			s := openOwners(t, 3, causal, setup{backend: backend})
			defer s.close()
			resume := sync.OnceFunc(func() { close(backend.resume) })
			defer resume()
			a, b, slow := s.nodes[0], s.nodes[1], s.nodes[2]
			backpressure := func(want bool) {
				t.Helper()
				time.Sleep(4 * peers.DigestEvery)
				for i, n := range s.nodes {
					if room := n.Room(); (room == pressure.Room{Reason: pressure.Backend}) != want {
						t.Fatalf("controller %d has %+v; want backpressure: %t", i, room, want)
					}
				}
			}
			value := string(make([]byte, 64<<10))
			for i := range 300 { // 16 MiB are 256 of them
				a.wantStatus(a.one(a.op(attune.Set, fmt.Sprint("k", i), value)), attune.Stored)
				time.Sleep(100 * time.Microsecond) // else the ring drops them before they are sent
			}
			backpressure(true)
			b.wantStatus(b.one(b.op(attune.Set, "b", "v")), attune.Stored)
			slow.wantStatus(slow.one(slow.op(attune.Set, "slow", "v")), attune.Stored)
			resume()
			backpressure(false)
			for _, x := range s.nodes {
				x.want("slow", "v")
				if x.replica.Index.Digest() != a.replica.Index.Digest() {
					t.Errorf("member %d differs", x.at)
				}
			}
		})
	}
}

// TestEvictionsConverge: also on a controller without clients, or that has
// less memory than its peers.
func TestEvictionsConverge(t *testing.T) {
	const limit = 6 << 20
	setups := []setup{{limit: limit}, {limit: limit}, {limit: limit * 3 / 4}}
	for _, causal := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := openOwners(t, 3, causal, setups...)
			defer s.close()
			for _, x := range s.nodes {
				x.running.Go(x.sweep)
			}
			value := strings.Repeat("v", 2000)
			var wait sync.WaitGroup
			for _, x := range s.nodes[:2] {
				wait.Go(func() {
					for i := range 150 {
						var ops []attune.Op
						for j := range 20 {
							ops = append(ops, x.op(attune.Set, fmt.Sprint("k", x.at, " ", i, " ", j), value))
						}
						for _, res := range x.submit(time.Second, ops...) {
							x.wantStatus(res, attune.Stored)
						}
						time.Sleep(time.Millisecond)
					}
				})
			}
			wait.Wait()
			time.Sleep(4 * time.Second)
			for i, x := range s.nodes {
				if st := x.replica.Stats(); st.UsedBytes > setups[i].limit || st.Items < 500 {
					t.Errorf("member %d: %d items are left, in %d bytes of %d", i, st.Items, st.UsedBytes, setups[i].limit)
				}
				if x.replica.Index.Digest() != s.nodes[0].replica.Index.Digest() {
					t.Errorf("member %d differs", i)
				}
			}
		})
	}
}
