package core_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/sim"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/test/attunetest"
)

// filed simulates a backend on disk: a crash may lose any suffix of the puts and deletes since the
// last Sync.
type filed struct {
	scanErr error // the result of Scan

	mu     sync.Mutex
	ops    []filedOp
	synced int // so many of ops
}

type filedOp struct {
	hash attune.KeyHash
	text string
	rec  kvadapter.Record // a Value of nil is a deletion
}

var (
	_ kvadapter.Syncer  = (*filed)(nil)
	_ kvadapter.Loader  = (*filed)(nil)
	_ kvadapter.Scanner = (*filed)(nil)
)

// crashed returns a possible state after a crash.
func (f *filed) crashed(rng *rand.Rand) *filed {
	n := f.synced + rng.IntN(len(f.ops)-f.synced+1)
	return &filed{ops: append([]filedOp(nil), f.ops[:n]...), synced: n}
}

func (f *filed) Load(h attune.KeyHash, buf []byte) (text []byte, rec kvadapter.Record, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, o := range slices.Backward(f.ops) {
		if o.hash == h {
			return append(buf[:0], o.text...), o.rec, o.rec.Value != nil
		}
	}
	return buf[:0], rec, false
}

func (f *filed) Get(_ context.Context, key attune.Key, buf []byte) (kvadapter.Record, error) {
	if _, rec, ok := f.Load(key.Hash, buf); ok {
		return rec, nil
	}
	return kvadapter.Record{}, kvadapter.ErrNotFound
}

func (f *filed) Put(_ context.Context, key attune.Key, rec kvadapter.Record) error {
	rec.Value = append([]byte{}, rec.Value...)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ops = append(f.ops, filedOp{key.Hash, string(key.Text), rec})
	return nil
}

func (f *filed) Delete(_ context.Context, key attune.Key) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ops = append(f.ops, filedOp{hash: key.Hash})
	return nil
}

func (f *filed) Scan(_ context.Context, fn func(key []byte, stamp kvadapter.Stamp, size int) bool) error {
	f.mu.Lock()
	ops := slices.Clone(f.ops)
	f.mu.Unlock()
	seen := map[attune.KeyHash]bool{}
	for _, o := range slices.Backward(ops) {
		if !seen[o.hash] && o.rec.Value != nil && !fn([]byte(o.text), o.rec.Stamp, len(o.rec.Value)) {
			break
		}
		seen[o.hash] = true
	}
	return f.scanErr
}

// sweep runs Reclaim for one pass over f. An error after the last key shows the end of the pass, as Reclaim logs it.
func (f *filed) sweep(t *testing.T, r *replica.Replica, persist func()) {
	f.scanErr = errors.New("all keys are listed")
	defer func() { f.scanErr = nil }()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	sink, logs := observer.New(zap.WarnLevel)
	log := zap.New(sink, zap.Hooks(func(zapcore.Entry) error { cancel(); return nil }))
	r.Values.Installed(0) // makes a pass due
	r.Values.Reclaim(ctx, log, func(context.Context) error { persist(); return nil })
	if err := logs.All()[0].ContextMap()["error"]; err != f.scanErr.Error() {
		t.Fatal(err)
	}
}

func (f *filed) Sync(context.Context) error { f.synced = len(f.ops); return nil }
func (f *filed) Close() error               { return nil }

// TestStoreFollowsTheJournal: after a crash at any time, over a durable backend, each key has its
// last version in the journal, with its bytes.
func TestStoreFollowsTheJournal(t *testing.T) {
	attunetest.Slow(t)
	for seed := range uint64(40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			rng := rand.New(rand.NewPCG(seed, 5))
			dir, store := t.TempDir(), &filed{}
			journaled := map[string]string{} // by the journal
			for life := range 4 {
				l, queue := liveOverFiles(t, dir, store)
				for key, want := range journaled {
					if got := l.get(key); got != want {
						t.Fatalf("life %d: %s is %q, want %q", life, key, got, want)
					}
				}
				is := map[string]string{}
				write := func() {
					key, value := fmt.Sprint("k", rng.IntN(4)), fmt.Sprint(life, " ", rng.Uint32())
					if rng.IntN(4) == 0 {
						value = ""
						l.Evict(attune.Key{Hash: l.replica.Hash([]byte(key))}, attune.AnyVersion)
					} else {
						l.set(key, value)
					}
					is[key] = value
				}
				persist := func() {
					l.persists()
					maps.Copy(journaled, is)
				}
				waits := make(chan struct{}) // a checkpoint is to wait for the journal
				queue.drain = func() {
					if rng.IntN(2) == 0 { // the backend gets bytes that the journal does not have yet
						write()
						queue.send(len(queue.changes))
						select { // what follows on Ready is the checkpoint's
						case <-l.Ready():
						default:
						}
						waits <- struct{}{}
						return
					}
					queue.send(len(queue.changes))
					if rng.IntN(2) == 0 { // writes during a checkpoint
						write()
						persist()
						queue.send(rng.IntN(len(queue.changes) + 1))
					}
				}
				checkpoint := func() {
					persist()
					done := make(chan error)
					go func() { done <- l.Checkpoint(t.Context()) }()
					for ready := (<-chan struct{})(nil); ; {
						select {
						case <-waits:
							ready = l.Ready()
						case <-ready:
							persist()
						case err := <-done:
							if err != nil {
								t.Fatal(err)
							}
							return
						}
					}
				}
				for range rng.IntN(40) {
					switch rng.IntN(6) {
					case 0:
						persist()
					case 1:
						queue.send(rng.IntN(len(queue.changes) + 1))
					case 2:
						checkpoint()
					case 3:
						store.sweep(t, l.replica, persist)
					default:
						write()
					}
				}
				if rng.IntN(2) == 0 { // overwrite data that the journal has dropped, without journaling that yet
					checkpoint()
					for range 4 {
						write()
					}
					queue.send(rng.IntN(len(queue.changes) + 1))
				}
				dir, store = l.crash(dir), store.crashed(rng)
				l.end()
			}
		})
	}
}

// sending are changes queued for a backend.
type sending struct {
	replica *replica.Replica
	changes []state.Unsent
	drain   func()
}

func (q *sending) Release(h attune.KeyHash, v attune.Version) {
	q.changes = append(q.changes, state.Unsent{Hash: h, Version: v})
}

func (q *sending) DrainDurable(context.Context) error {
	q.drain()
	return nil
}

func (q *sending) send(n int) {
	for _, u := range q.changes[:n] {
		q.replica.Queue().Release(u.Hash, u.Version)
	}
	_ = q.replica.Queue().Drain(context.Background()) // its backend rejects nothing
	q.changes = q.changes[n:]
}

func liveOverFiles(t *testing.T, dir string, store *filed) (*life, *sending) {
	r := replica.Open(replica.Options{Backend: store, Seed: 1, Gen: 1, Tombstones: true})
	r.Values.HoldBytes() // the test decides when the backend gets those of the journal, too
	queue := &sending{replica: r}
	replayed := func(c *attune.Change) {
		if r.Enqueues(c) {
			queue.Release(c.Key.Hash, c.Item.Version)
		}
	}
	return liveOver(t, dir, state.Options{Causal: true, Replica: r, Applied: replayed}, sim.Epoch, queue), queue
}
