package writebehind

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// store is a backend that sends one record at a time. before sees every call first, and may wait or
// fail it.
type store struct {
	before func(ctx context.Context, verb, key string) error

	mu      sync.Mutex
	records map[string]kvadapter.Record
	puts    map[string][]attune.Version // by key, in their order
}

func newStore() *store {
	return &store{
		before:  func(context.Context, string, string) error { return nil },
		records: make(map[string]kvadapter.Record), puts: make(map[string][]attune.Version),
	}
}

func (s *store) Get(ctx context.Context, key attune.Key, _ []byte) (kvadapter.Record, error) {
	if err := s.before(ctx, "get", string(key.Text)); err != nil {
		return kvadapter.Record{}, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	rec, ok := s.records[string(key.Text)]
	if !ok {
		return rec, kvadapter.ErrNotFound
	}
	return rec, nil
}

func (s *store) Put(ctx context.Context, key attune.Key, rec kvadapter.Record) error {
	if err := s.before(ctx, "put", string(key.Text)); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.records[string(key.Text)] = rec
	s.puts[string(key.Text)] = append(s.puts[string(key.Text)], rec.Stamp.Version)
	return nil
}

func (s *store) Delete(ctx context.Context, key attune.Key) error {
	if err := s.before(ctx, "delete", string(key.Text)); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.records, string(key.Text))
	return nil
}

func (s *store) Close() error { return nil }

// has is the version of a key whose bytes are there, 0 for none.
func (s *store) has(key string) attune.Version {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.records[key].Stamp.Version
}

// batching is a backend of two servers, by the last byte of the key, that takes many writes at a time.
type batching struct{ *store }

func (batching) Server(key attune.Key) int { return int(key.Text[len(key.Text)-1] % 2) }

func (b batching) WriteMulti(ctx context.Context, writes []kvadapter.Write, errs []error) {
	for i := range writes {
		errs[i] = kvadapter.WriteOne(ctx, b, writes[i])
	}
}

func (b batching) GetMulti(ctx context.Context, keys []attune.Key, _ bool, recs []kvadapter.Record, errs []error) {
	for i, key := range keys {
		recs[i], errs[i] = b.Get(ctx, key, nil)
	}
}

// files is a durable store.
type files struct{ *store }

func (files) Sync(context.Context) error { return nil }

// open returns the queue of a backend whose index needs everything, and no peers.
func open(b kvadapter.Backend) *Queue {
	return New(Options{
		Backend: b,
		Sending: func(context.Context, []kvadapter.Write) {},
		Sent:    func(*kvadapter.Write, Outcome) {},
		Needs:   func(attune.Key, kvadapter.Stamp, int) bool { return true },
	})
}

// each runs a test in a bubble with each kind of backend that is not durable.
func each(t *testing.T, fn func(*testing.T, *Queue, *store)) {
	for name, of := range map[string]func(*store) kvadapter.Backend{
		"one by one": func(s *store) kvadapter.Backend { return s },
		"together":   func(s *store) kvadapter.Backend { return batching{s} },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newStore()
				q := open(of(s))
				defer q.Close()
				fn(t, q, s)
			})
		})
	}
}

func keyOf(text string) attune.Key {
	h := rand.New(rand.NewPCG(uint64(len(text)), uint64(text[0])<<32|uint64(text[len(text)-1])))
	for _, c := range []byte(text) {
		h = rand.New(rand.NewPCG(h.Uint64(), uint64(c)))
	}
	return attune.Key{Text: []byte(text), Hash: attune.KeyHash{h.Uint64(), h.Uint64()}}
}

// set is a value of a key.
func set(text string, v attune.Version, value string) Entry {
	return Entry{Key: keyOf(text), Version: v, Record: kvadapter.Record{Stamp: kvadapter.Stamp{Version: v}, Value: []byte(value)}}
}

func deletion(text string, v attune.Version) Entry {
	return Entry{Key: keyOf(text), Version: v, Delete: true}
}

// TestAKeyKeepsItsOrder: versions may be skipped, as only the newest matters, and none follows a
// newer one.
func TestAKeyKeepsItsOrder(t *testing.T) {
	each(t, func(t *testing.T, q *Queue, s *store) {
		s.before = func(context.Context, string, string) error {
			time.Sleep(rand.N(time.Millisecond))
			return nil
		}
		last := make(map[string]attune.Version)
		for v := range attune.Version(3000) {
			key := fmt.Sprint("k", rand.IntN(8))
			if last[key] != 0 && rand.IntN(10) == 0 {
				q.Put(deletion(key, v+1), nil)
				last[key] = 0
			} else {
				q.Put(set(key, v+1, "v"), nil)
				last[key] = v + 1
			}
			time.Sleep(rand.N(time.Millisecond))
		}
		if err := q.Drain(t.Context()); err != nil || q.Len() != 0 || q.Bytes() != 0 {
			t.Errorf("drained: %d entries with %d bytes are left, %v", q.Len(), q.Bytes(), err)
		}
		for key, v := range last {
			if got := s.has(key); got != v {
				t.Errorf("the backend has version %d of %s, want %d", got, key, v)
			}
			if !slices.IsSorted(s.puts[key]) {
				t.Errorf("%s was stored in the order %v", key, s.puts[key])
			}
		}
	})
}

// TestBatches: puts within 32 milliseconds share a round trip, with the newest record of each key. A
// batch is sent at once if a caller waits for it.
func TestBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore()
		departed := make(map[time.Time]bool)
		s.before = func(context.Context, string, string) error {
			s.mu.Lock() // both servers are sent to
			defer s.mu.Unlock()
			departed[time.Now()] = true
			return nil
		}
		q := open(batching{s})
		defer q.Close()
		const writes = 200
		for i := range writes {
			q.Put(set(fmt.Sprint("k", i), 1, "x"), nil)
			q.Put(set("hot", attune.Version(i+1), "x"), nil)
			time.Sleep(100 * time.Microsecond)
		}
		time.Sleep(50 * time.Millisecond)
		synctest.Wait()
		if len(s.records) != writes+1 || len(departed) > 2 {
			t.Errorf("%d keys of %d, written in 20 ms, were sent at %d moments", len(s.records), writes+1, len(departed))
		}
		if n := len(s.puts["hot"]); n > 2 || s.has("hot") != writes {
			t.Errorf("the backend got %d values of a key, and has version %d of it", n, s.has("hot"))
		}
		e := set("urgent", 1, "x")
		q.Put(e, nil)
		began := time.Now()
		if err := q.Wait(t.Context(), e.Key.Hash, 1); err != nil || time.Since(began) > 0 {
			t.Errorf("stored after %v, %v", time.Since(began), err)
		}
	})
}

// TestOutcomes: a burst of writes to a key is two sends, and each writer has the outcome of its own
// version or a newer one.
func TestOutcomes(t *testing.T) {
	each(t, func(t *testing.T, q *Queue, s *store) {
		h := keyOf("k").Hash
		answer := make(chan error)
		s.before = func(context.Context, string, string) error { return <-answer }
		outcomes := make([]error, 11)
		var writers sync.WaitGroup
		for v := 1; v <= 10; v++ {
			q.Put(set("k", attune.Version(v), fmt.Sprint(v)), nil)
			writers.Go(func() { outcomes[v] = q.Wait(t.Context(), h, attune.Version(v)) })
			synctest.Wait()
		}
		if got := q.Value(h, 10); string(got) != "10" {
			t.Errorf("the newest is %q", got)
		}
		late, cancel := context.WithCancelCause(t.Context())
		cancel(errClosed)
		if err := q.Wait(late, h, 10); !errors.Is(err, errClosed) {
			t.Errorf("out of time: %v", err)
		}
		answer <- kvadapter.ErrUnavailable
		answer <- nil
		writers.Wait()
		for v, err := range outcomes {
			if failed := errors.Is(err, kvadapter.ErrUnavailable); failed != (v == 1) || (!failed && err != nil) {
				t.Errorf("version %d: %v", v, err)
			}
		}
		if want := []attune.Version{10}; !slices.Equal(s.puts["k"], want) || q.Len() != 0 {
			t.Errorf("stored %v, want %v; %d entries are left", s.puts["k"], want, q.Len())
		}
		q.Put(set("other", 1, "x"), nil)
		q.Put(set("other", 1, "y"), func(err error) { outcomes[0] = err }) // no newer one
		answer <- kvadapter.ErrFull
		synctest.Wait()
		for range 2 { // also for a caller that asks later
			if err := q.Wait(t.Context(), keyOf("other").Hash, 1); !errors.Is(err, kvadapter.ErrFull) || !errors.Is(outcomes[0], kvadapter.ErrFull) {
				t.Errorf("rejected: %v, %v", err, outcomes[0])
			}
		}
		answer <- nil // it is sent again
		synctest.Wait()
		if q.Len() != 0 || string(s.records["other"].Value) != "x" {
			t.Errorf("%d entries are left, stored %q", q.Len(), s.records["other"].Value)
		}
	})
}

// TestRejectedRecordsAreSentAgain: they can be read meanwhile, and the backend gets the newest record
// of a key, unless the index does not need it any more. Every call has its own timeout.
func TestRejectedRecordsAreSentAgain(t *testing.T) {
	each(t, func(t *testing.T, q *Queue, s *store) {
		var fail atomic.Bool
		fail.Store(true)
		s.before = func(ctx context.Context, verb, _ string) error {
			if _, ok := ctx.Deadline(); !ok {
				t.Error("the backend may take as long as it likes")
			}
			if fail.Load() {
				return kvadapter.ErrUnavailable
			}
			return nil
		}
		q.o.Needs = func(key attune.Key, _ kvadapter.Stamp, _ int) bool { return string(key.Text) != "k1" }
		const keys = 600 // more than a batch
		for v := range attune.Version(2) {
			for i := range keys {
				q.Put(set(fmt.Sprint("k", i), v+1, fmt.Sprint(v)), nil)
			}
			time.Sleep(time.Second)
			synctest.Wait()
		}
		q.Put(deletion("k0", 3), nil)
		spare := set("spare", 1, "x")
		spare.Spare = true
		q.Put(spare, nil)
		time.Sleep(50 * time.Millisecond)
		synctest.Wait()
		if n := q.Len(); n < keys-2 || n > keys-1 {
			t.Errorf("%d entries are kept of %d", n, keys)
		}
		for i := 2; i < keys; i++ {
			if got := q.Value(keyOf(fmt.Sprint("k", i)).Hash, 2); string(got) != "1" {
				t.Fatalf("k%d is %q", i, got)
			}
		}
		fail.Store(false)
		time.Sleep(3 * maxRetryAfter)
		synctest.Wait()
		if q.Len() != 0 || q.Bytes() != 0 || q.Lost() != 0 || q.failing.Load() != 0 {
			t.Errorf("%d entries with %d bytes are left, %d were lost, %d servers fail", q.Len(), q.Bytes(), q.Lost(), q.failing.Load())
		}
		for i := range keys {
			if v := s.has(fmt.Sprint("k", i)); (v != 2 && i > 1) || (v != 0 && i < 2) {
				t.Fatalf("the backend has version %d of k%d", v, i)
			}
		}
	})
}

// TestHeldRecordsWait until they are released, and can be read. Then the newest is sent.
func TestHeldRecordsWait(t *testing.T) {
	each(t, func(t *testing.T, q *Queue, s *store) {
		h := keyOf("k").Hash
		for v := range attune.Version(3) {
			q.Hold(set("k", v+1, "x"))
		}
		if err := q.Drain(t.Context()); err != nil { // it is not to be sent yet
			t.Error(err)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if s.has("k") != 0 || q.Value(h, 3) == nil {
			t.Errorf("the backend has version %d before it may", s.has("k"))
		}
		q.Release(h, 2)
		if err := q.Drain(t.Context()); err != nil || s.has("k") != 3 || q.Len() != 0 {
			t.Errorf("released: the backend has version %d, %v", s.has("k"), err)
		}
		q.Release(h, 3)
		q.Put(set("k", 4, "x"), nil)
		q.Hold(set("k", 5, "x"))
		if err := q.Drain(t.Context()); err != nil || s.has("k") < 4 {
			t.Errorf("a released version before a held one: the backend has version %d, %v", s.has("k"), err)
		}
	})
}

// TestClosedQueueCanBeRead: Close waits for no record, and queued records stay.
func TestClosedQueueCanBeRead(t *testing.T) {
	each(t, func(t *testing.T, q *Queue, s *store) {
		s.before = func(ctx context.Context, _, _ string) error { <-ctx.Done(); return context.Cause(ctx) }
		for i := range 100 {
			q.Put(set(fmt.Sprint("k", i), 1, "x"), nil)
		}
		outcome := make(chan error, 1)
		go func() { outcome <- q.Wait(t.Context(), keyOf("k1").Hash, 1) }()
		synctest.Wait()
		q.Close()
		if err := <-outcome; !errors.Is(err, errClosed) {
			t.Errorf("a write that waits has the outcome %v", err)
		}
		q.Put(set("late", 1, "x"), nil)
		synctest.Wait()
		if q.Len() != 101 || q.Value(keyOf("k7").Hash, 1) == nil {
			t.Errorf("%d entries are left of 101", q.Len())
		}
	})
}
