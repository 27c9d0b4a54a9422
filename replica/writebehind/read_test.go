package writebehind

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// servers is a backend of many servers, by the last letter of a key, each of which answers when it
// is let to. The value of a key is its name.
type servers struct {
	batching
	trips [][]string // the keys of each
	hold  sync.Map   // server to a channel that is closed when it resumes
}

func (b *servers) Server(key attune.Key) int { return int(key.Text[len(key.Text)-1]) }

func (b *servers) GetMulti(_ context.Context, keys []attune.Key, _ bool, recs []kvadapter.Record, _ []error) {
	var names []string
	for i, key := range keys {
		names = append(names, string(key.Text))
		recs[i].Value = key.Text
	}
	b.mu.Lock()
	b.trips = append(b.trips, names)
	b.mu.Unlock()
	if hold, ok := b.hold.Load(b.Server(keys[0])); ok {
		<-hold.(chan struct{})
	}
}

// request asks for values of a size each.
func request(q *Queue, size int, deadline time.Time, names ...string) (r *Read, done chan struct{}) {
	done = make(chan struct{})
	r = &Read{Deadline: deadline, Timeout: errLate, Done: func() { close(done) }}
	for _, name := range names {
		r.Keys, r.Got = append(r.Keys, keyOf(name)), append(r.Got, Got{Stored: 1, Size: size})
	}
	q.Get(r)
	return r, done
}

var errLate = errors.New("late")

func ended(done chan struct{}) bool {
	synctest.Wait()
	select {
	case <-done:
		return true
	default:
		return false
	}
}

func overServers(t *testing.T, fn func(t *testing.T, q *Queue, b *servers)) {
	synctest.Test(t, func(t *testing.T) {
		b := &servers{batching: batching{newStore()}}
		q := open(b)
		defer q.Close()
		fn(t, q, b)
	})
}

// During a round trip the reads of all connections gather for the next. A server that hangs delays
// only the reads that need a value from it.
func TestReadsShareRoundTrips(t *testing.T) {
	overServers(t, func(t *testing.T, q *Queue, b *servers) {
		hold := make(chan struct{})
		b.hold.Store(int('x'), hold)
		_, first := request(q, 1, time.Time{}, "first-x")
		synctest.Wait()
		var all []*Read
		var dones []chan struct{}
		for i := range readKeys / 2 {
			r, done := request(q, 1, time.Time{}, fmt.Sprint("a", i, "x"), fmt.Sprint("b", i, "x"))
			all, dones = append(all, r), append(dones, done)
		}
		_, both := request(q, 1, time.Time{}, "both-x", "both-y")
		if _, other := request(q, 1, time.Time{}, "1y", "1z"); !ended(other) || ended(first) || ended(both) {
			t.Error("a server that hangs holds up another, or half of the values count as all")
		}
		close(hold)
		if !ended(first) || !ended(both) {
			t.Error("not fetched")
		}
		for i, r := range all {
			for n, got := range r.Got {
				if !ended(dones[i]) || got.Err != nil || string(got.Record.Value) != string(r.Keys[n].Text) {
					t.Errorf("%s is %+v", r.Keys[n].Text, got)
				}
			}
		}
		if n := len(b.trips); n > 7 {
			t.Errorf("%d round trips: %v", n, b.trips)
		}
	})
}

// Round trips are bounded, in keys and in bytes, and so is their number.
func TestRoundTripsAreBounded(t *testing.T) {
	overServers(t, func(t *testing.T, q *Queue, b *servers) {
		hold := make(chan struct{})
		b.hold.Store(int('x'), hold)
		var dones []chan struct{}
		for i := range 3 {
			_, done := request(q, readBytes/2+1, time.Time{}, fmt.Sprint("large", i, "x"))
			dones = append(dones, done)
		}
		for i := range 10 * readKeys {
			_, done := request(q, 1, time.Time{}, fmt.Sprint(i, "x"))
			dones = append(dones, done)
		}
		synctest.Wait()
		if len(b.trips) != maxReadsInFlight {
			t.Errorf("%d round trips are under way, want %d", len(b.trips), maxReadsInFlight)
		}
		close(hold)
		for _, done := range dones {
			if !ended(done) {
				t.Fatal("not fetched")
			}
		}
		for _, trip := range b.trips {
			if n := strings.Count(strings.Join(trip, " "), "large"); len(trip) > readKeys || n > 1 {
				t.Errorf("a round trip for %d keys, %d of them large", len(trip), n)
			}
		}
	})
}

func TestReadWhoseTimeIsUp(t *testing.T) {
	overServers(t, func(t *testing.T, q *Queue, b *servers) {
		late, done := request(q, 1, time.Now().Add(-time.Second), "1x")
		if !ended(done) || len(b.trips) != 0 || !errors.Is(late.Got[0].Err, errLate) {
			t.Errorf("%v, asked: %v", late.Got[0].Err, b.trips)
		}
		if r, done := request(q, 1, time.Now().Add(time.Second), "2x"); !ended(done) || r.Got[0].Err != nil {
			t.Error(r.Got[0].Err)
		}
	})
}

// A backfill looks up hundreds of keys at a time, whose values may have a megabyte each.
func TestFetchIsBoundedByBytes(t *testing.T) {
	overServers(t, func(t *testing.T, q *Queue, b *servers) {
		keys := []attune.Key{keyOf("a"), keyOf("b"), keyOf("c"), keyOf("d"), keyOf("e")}
		trips, results := []int{1, 1, 2, 3, 3}, 0
		for i, got := range q.Fetch(t.Context(), keys, []int{1, readBytes, 2 * readBytes, 0, 1}) {
			results++
			if string(got.Record.Value) != string(keys[i].Text) || len(b.trips) != trips[i] {
				t.Errorf("key %d has %q, after the round trips %v", i, got.Record.Value, b.trips)
			}
		}
		if results != len(keys) {
			t.Errorf("%d results", results)
		}
	})
}

func TestDiskIsReadInParallel(t *testing.T) {
	const latency, rounds = 5 * time.Millisecond, 3
	for size, parallel := range map[int]int{8000: maxDiskReaders, readBytes: maxReadsInFlight, 2 * maxDiskBytes: 1} {
		synctest.Test(t, func(t *testing.T) {
			b := newStore()
			b.before = func(context.Context, string, string) error {
				time.Sleep(latency)
				return nil
			}
			q := open(b)
			defer q.Close()
			began := time.Now()
			_, done := request(q, size, time.Time{}, slices.Repeat([]string{"key"}, rounds*parallel)...)
			late, lateDone := request(q, size, began.Add(latency), "late")
			<-done
			<-lateDone
			if took := time.Since(began); took != rounds*latency || !errors.Is(late.Got[0].Err, errLate) {
				t.Errorf("%d values of %d bytes took %v; the read behind them: %v", rounds*parallel, size, took, late.Got[0].Err)
			}
		})
	}
}
