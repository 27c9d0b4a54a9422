package writebehind

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// There is no room from when peers are notified, until the backend has caught up.
func TestRoomOfABackendThatIsBehind(t *testing.T) {
	each(t, func(t *testing.T, q *Queue, s *store) {
		stored := make(chan struct{})
		s.before = func(context.Context, string, string) error { <-stored; return nil }
		room := q.Room()
		if q.Slow() || q.Behind() || room <= 0 {
			t.Fatal("behind from the start")
		}
		value, n := string(make([]byte, 64<<10)), 0
		add := func(until func() bool) {
			for ; !until(); n++ {
				if n == 4096 {
					t.Fatal("there is no limit")
				}
				q.Put(set(fmt.Sprint("k", n), 1, value), nil)
			}
		}
		add(q.Slow)
		if q.Room() != 0 || q.Bytes() < room || q.Bytes() > room+2*int64(len(value)) {
			t.Errorf("%d of %d bytes are taken, and %d are left", q.Bytes(), room, q.Room())
		}
		if q.Behind() {
			t.Error("peers are not notified earlier")
		}
		add(q.Behind)
		if q.Full() || !q.Slow() {
			t.Errorf("behind; full: %t, slow: %t", q.Full(), q.Slow())
		}
		add(q.Full)
		if q.Overfull() || q.Room() != 0 {
			t.Errorf("full; overfull: %t, room: %d", q.Overfull(), q.Room())
		}
		close(stored)
		<-q.Relieved()
		if q.Room() <= 0 {
			t.Error("there is no room after the relief")
		}
	})
}

// TestMostIsBounded: a backend stores nothing while peers keep writing. Records that do not fit are
// dropped if peers have them.
func TestMostIsBounded(t *testing.T) {
	each(t, func(t *testing.T, q *Queue, s *store) {
		s.before = func(ctx context.Context, _, _ string) error { <-ctx.Done(); return ctx.Err() }
		q.SetPeerCheck(func(context.Context, []attune.Key, []attune.Version) []bool { return nil })
		value := string(make([]byte, 1<<20))
		for i := range 2 * maxQueued >> 20 {
			q.Put(set(fmt.Sprint("k", i), 1, value), nil)
		}
		if q.Bytes() > maxQueued || q.Lost() == 0 || q.Len()+q.Lost() != 2*maxQueued>>20 {
			t.Errorf("%d bytes are queued, %d records were dropped", q.Bytes(), q.Lost())
		}
		var err error
		q.Put(set("last", 1, value), func(outcome error) { err = outcome })
		if !errors.Is(err, errOverrun) || q.Value(keyOf("last").Hash, 1) != nil {
			t.Errorf("dropped: %v", err)
		}
	})
}

// TestWritesAreRejectedWhenTooMuchIsKept: those for the server that stores nothing, until it does.
func TestWritesAreRejectedWhenTooMuchIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore()
		var fail atomic.Bool
		fail.Store(true)
		s.before = func(_ context.Context, _, key string) error {
			if fail.Load() && key[len(key)-1]%2 == 1 {
				return kvadapter.ErrFull
			}
			return nil
		}
		q := open(batching{s})
		defer q.Close()
		value := string(make([]byte, 1<<20))
		n := 0
		for ; q.Rejects(keyOf("k1")) == nil; n++ {
			if n > 100 {
				t.Fatal("there is no limit")
			}
			q.Put(set(fmt.Sprint("k", 10+n, 1), 1, value), nil)
			time.Sleep(time.Second)
			synctest.Wait()
		}
		if int64(n)<<20 < q.account.Limit() {
			t.Errorf("rejected after %d MiB", n)
		}
		if err := q.Rejects(keyOf("k1")); !errors.Is(err, ErrRejected) || !errors.Is(err, kvadapter.ErrFull) {
			t.Error(err)
		}
		if err := q.Rejects(keyOf("k2")); err != nil {
			t.Errorf("the other server stores what there is: %v", err)
		}
		for i := range n / 2 { // deletions make room
			q.Put(deletion(fmt.Sprint("k", 10+i, 1), 2), nil)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if err := q.Rejects(keyOf("k1")); err != nil {
			t.Errorf("there is room: %v", err)
		}
		fail.Store(false)
		time.Sleep(3 * maxRetryAfter)
		synctest.Wait()
		if q.Len() != 0 || len(s.records) != n-n/2 {
			t.Errorf("%d entries are left; %d records are stored, want %d", q.Len(), len(s.records), n-n/2)
		}
	})
}

// TestRecordsOfOtherBackendsAreDropped, and no others.
func TestRecordsOfOtherBackendsAreDropped(t *testing.T) {
	each(t, func(t *testing.T, q *Queue, s *store) {
		s.before = func(context.Context, string, string) error { return kvadapter.ErrUnavailable }
		q.SetPeerCheck(func(_ context.Context, keys []attune.Key, stored []attune.Version) []bool {
			has := make([]bool, len(keys))
			for i, key := range keys {
				has[i] = string(key.Text) == "k1" && stored[i] == 1
			}
			return has
		})
		for i := range 3 {
			q.Put(set(fmt.Sprint("k", i), 1, "x"), nil)
		}
		time.Sleep(3 * maxRetryAfter)
		synctest.Wait()
		if q.Len() != 2 || q.Lost() != 1 || q.Value(keyOf("k1").Hash, 1) != nil {
			t.Errorf("%d entries are left of 3, %d were dropped", q.Len(), q.Lost())
		}
	})
}

// TestDurableBackendGetsEverything: a writer can wait for space in a full queue, and nothing is
// dropped. Deletions overtake rejected records, as they may free space.
func TestDurableBackendGetsEverything(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore()
		var full atomic.Bool
		full.Store(true)
		s.before = func(_ context.Context, verb, _ string) error {
			if full.Load() && verb == "put" {
				return kvadapter.ErrFull
			}
			return nil
		}
		q := open(files{s})
		defer q.Close()
		q.SetPeerCheck(func(_ context.Context, keys []attune.Key, _ []attune.Version) []bool { return make([]bool, len(keys)) })
		s.records["old"] = kvadapter.Record{}
		value, n := string(make([]byte, 1<<20)), 2*maxQueued>>20
		for i := range n {
			q.Put(set(fmt.Sprint("k", i), 1, value), nil) // like a caller that ignores backpressure
		}
		q.Put(deletion("old", 2), nil)
		began := time.Now()
		go func() {
			time.Sleep(time.Minute)
			synctest.Wait()
			if err := q.Stuck(); !errors.Is(err, kvadapter.ErrFull) || !q.Full() || q.Slow() {
				t.Errorf("stuck: %v; full: %t, slow: %t", err, q.Full(), q.Slow())
			}
			if len(s.records) != 0 {
				t.Error("a deletion waits for what the backend rejects")
			}
			full.Store(false)
		}()
		for q.Room() <= 0 {
			time.Sleep(time.Second)
		}
		if time.Since(began) < time.Minute {
			t.Error("there was no room")
		}
		if err := q.Drain(t.Context()); err != nil || len(s.records) != n || q.Bytes() != 0 || q.Stuck() != nil {
			t.Errorf("drained: the backend has %d of %d, %v", len(s.records), n, err)
		}
		full.Store(true)
		q.Put(set("last", 1, "x"), nil)
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := q.Drain(short); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("drained into a backend that is full: %v", err)
		}
	})
}

// maxQueued is the hard limit of a queue with the default budget.
const maxQueued = 128 << 20
