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

// behindProxy returns a queue whose backend fails the given kinds of calls for the keys that begin with "dead".
func behindProxy(verbs ...string) *Queue {
	s := newStore()
	s.before = func(_ context.Context, verb, key string) error {
		if strings.HasPrefix(key, "dead") && slices.Contains(verbs, verb) {
			return errors.Join(kvadapter.ErrUnavailable, kvadapter.ErrThisKey)
		}
		return nil
	}
	return open(batching{s})
}

// putDeadUntil queues values of 1 MiB that fail at server 1, until a condition holds.
func putDeadUntil(t *testing.T, q *Queue, done func() bool) {
	value := string(make([]byte, 1<<20))
	for i := 0; !done(); i++ {
		if q.exceeds(q.Bytes(), dropAt) {
			t.Fatal("there is no limit")
		}
		q.Put(set(fmt.Sprintf("dead%d-1", i), 1, value), nil)
		time.Sleep(time.Second)
	}
}

func TestACheckTellsTheKeysOfAProxyApart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := behindProxy("put", "get")
		defer q.Close()
		q.Put(set("stored1", 1, "value"), nil)
		putDeadUntil(t, q, func() bool { return q.MustCheck(keyOf("absent1")) })
		if !q.Overloaded() || q.MustCheck(keyOf("absent2")) {
			t.Error("keys are checked while there is room, or at a server that works")
		}

		done := make(chan struct{})
		r := Read{Keys: []attune.Key{keyOf("stored1"), keyOf("absent1"), keyOf("dead1")}, Got: make([]Got, 3), Done: func() { close(done) }}
		q.Check(&r)
		<-done
		if r.Got[0].Err != nil || r.Got[1].Err != nil || !errors.Is(r.Got[2].Err, ErrRejected) || r.Got[0].Record.Value != nil {
			t.Errorf("the results are %v", r.Got)
		}
	})
}

func TestCheckedWritesHaveALimitIfOnlyReadsWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := behindProxy("put")
		defer q.Close()
		putDeadUntil(t, q, func() bool { return q.Rejects(keyOf("absent1")) != nil })
		if limit := q.account.Limit(); q.Bytes() < 2*limit {
			t.Errorf("writes are rejected at %d bytes, with a buffer of %d", q.Bytes(), limit)
		}
	})
}

func TestChecksBehindAServerThatHangsDelayNoGetAndEndSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const proxyTimeout = 200 * time.Millisecond
		q := open(hanging{batching{newStore()}, proxyTimeout, checkKeys})
		defer q.Close()
		var checks sync.WaitGroup
		began := time.Now()
		deadline := began.Add(time.Second)
		reads := make([]Read, 300)
		for i := range reads {
			checks.Add(1)
			keys := slices.Repeat([]attune.Key{keyOf("dead1")}, 32)
			reads[i] = Read{Keys: keys, Got: make([]Got, len(keys)), Deadline: deadline, Timeout: context.DeadlineExceeded, Done: checks.Done}
			q.Check(&reads[i])
		}
		if got := q.Load(t.Context(), keyOf("live1"), Got{}, nil); !errors.Is(got.Err, kvadapter.ErrNotFound) || time.Since(began) > 0 {
			t.Errorf("a get ends after %v with %v", time.Since(began), got.Err)
		}
		checks.Wait()
		if took := time.Since(began); took > 3*proxyTimeout {
			t.Errorf("the checks have taken %v", took)
		}
		passed := 0
		for i := range reads {
			for _, got := range reads[i].Got {
				if got.Err == nil {
					passed++
				}
			}
		}
		if passed < 1024 || passed > 2*1024 { // two rounds begin in time, and the first may have few keys
			t.Errorf("%d keys have passed", passed)
		}
	})
}

// A backend sends long keys in several parts, and each may take the timeout of the proxy.
func TestOnlyTheFirstPartsOfACheckAreSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const proxyTimeout, partKeys = 150 * time.Millisecond, checkKeys / 8
		const sentParts = 3 // they begin after 0, 150 and 300 ms, within 40 % of a second
		q := open(hanging{batching{newStore()}, proxyTimeout, partKeys})
		defer q.Close()
		began, done := time.Now(), make(chan struct{})
		keys := slices.Repeat([]attune.Key{keyOf("dead1")}, 2*maxReadsInFlight*checkKeys) // enough for full round trips
		r := Read{Keys: keys, Got: make([]Got, len(keys)), Deadline: began.Add(time.Second), Timeout: context.DeadlineExceeded, Done: func() { close(done) }}
		q.Check(&r)
		<-done
		if took := time.Since(began); took != sentParts*proxyTimeout {
			t.Errorf("the check has taken %v", took)
		}
	})
}

// hanging is a proxy that takes its timeout for each part of a round trip that begins with a dead key. As with a real
// backend, the end of the context does not interrupt a part.
type hanging struct {
	batching
	timeout  time.Duration
	partKeys int
}

func (h hanging) GetMulti(ctx context.Context, keys []attune.Key, large bool, recs []kvadapter.Record, errs []error) {
	for first := 0; first < len(keys); first += h.partKeys {
		if ctx.Err() != nil {
			for i := first; i < len(keys); i++ {
				errs[i] = context.Cause(ctx)
			}
			return
		}
		if strings.HasPrefix(string(keys[first].Text), "dead") {
			time.Sleep(h.timeout)
		}
		end := min(first+h.partKeys, len(keys))
		h.batching.GetMulti(ctx, keys[first:end], large, recs[first:end], errs[first:end])
	}
}
