package cache

import (
	"context"
	"io"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"github.com/attunekv/attune/internal/transport/loan"
)

const lease = 100 * time.Millisecond

// fake is a controller that only records messages. The test answers them.
type fake struct {
	stage   *stage
	name    string
	refusal Refusal

	mu       sync.Mutex
	pipe     *loan.Pipe
	received []*loan.Message
}

func (f *fake) Borrow(context.Context) (net.Conn, error) {
	if f.refusal != "" {
		return nil, f.refusal
	}
	ours, theirs := net.Pipe()
	pipe := loan.NewPipe(f.stage.t.Context())
	pipe.Queue(&loan.Message{Kind: loan.Hello, Controller: f.name})
	f.mu.Lock()
	defer f.mu.Unlock()
	f.pipe = pipe
	go pipe.Run(ours, func(m *loan.Message, _ bool) error {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.received = append(f.received, m)
		return nil
	})
	return theirs, nil
}

// take returns the last message of a kind that has arrived, or nil, and forgets all.
func (f *fake) take(kind loan.Kind) (last *loan.Message) {
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, m := range f.received {
		if m.Kind == kind {
			last = m
		}
	}
	f.received = nil
	return last
}

// send returns when the proxy has handled m, and its clock has moved on.
func (f *fake) send(m loan.Message) {
	f.pipe.Queue(&m)
	f.pipe.Flush()
	time.Sleep(time.Microsecond)
}

// stage is a Cache and a Source of three controllers, in simulated time.
type stage struct {
	t     *testing.T
	cache *Cache
	scope *Scope
	all   []*fake
	logs  *observer.ObservedLogs
}

func (s *stage) Lenders() (all []Lender) {
	for _, f := range s.all {
		all = append(all, f)
	}
	return all
}

func play(t *testing.T, test func(s *stage, first *fake)) {
	synctest.Test(t, func(t *testing.T) {
		boot := time.Now().Add(-time.Second)
		core, logs := observer.New(zap.WarnLevel)
		s := &stage{t: t, cache: New(1<<20, func() time.Duration { return time.Since(boot) }, zap.New(core)), logs: logs}
		for _, name := range []string{"n1", "n2", "n3"} {
			s.all = append(s.all, &fake{stage: s, name: name})
		}
		go s.cache.Run(t.Context())
		s.scope = s.cache.Scope(s)
		test(s, s.all[0])
	})
}

func (s *stage) expectHit(when string, now time.Duration, want bool) {
	s.t.Helper()
	it, hit := s.scope.Get([]byte("k"), now)
	if hit != want || (hit && string(it.Value) != "v") {
		s.t.Errorf("%s, the result is %+v, %v", when, it, hit)
	}
}

// demand reads a key often enough for a Want.
func (s *stage) demand(key string) {
	for range wantedAfter {
		s.scope.Get([]byte(key), s.cache.Now())
		time.Sleep(loan.Rest / 2)
	}
}

// lend lends k for a time, and grants a sublease. It returns the ID of the copy.
func (s *stage) lend(f *fake, lasts time.Duration) uint64 {
	s.demand("k")
	m := *f.take(loan.Want)
	m.Kind, m.Lasts, m.Item = loan.Copy, lasts, loan.Item{Exists: true, Value: []byte("v")}
	f.send(m)
	s.expectHit("without a sublease", s.cache.Now(), false)
	s.grant(f)
	s.expectHit("with a sublease", s.cache.Now(), true)
	return m.ID
}

func (s *stage) grant(f *fake) {
	m := *f.take(loan.Renew)
	m.Kind, m.Lasts = loan.Grant, lease
	f.send(m)
}

func TestSubleaseCountsFromItsRequest(t *testing.T) {
	play(t, func(s *stage, f *fake) {
		s.lend(f, time.Minute)
		time.Sleep(lease)
		s.expectHit("after the sublease", s.cache.Now(), false)
		time.Sleep(lease)
		s.grant(f)
		s.expectHit("after a grant that was delayed", s.cache.Now(), false)
		before := s.cache.Now()
		s.grant(f)
		s.expectHit("for a read from before the grant", before, false)
		s.expectHit("after a prompt grant", s.cache.Now(), true)
	})
}

func TestCopyDoesNotServeAReadFromBeforeItsArrival(t *testing.T) {
	play(t, func(s *stage, f *fake) {
		id, before := s.lend(f, time.Minute), s.cache.Now()
		f.send(loan.Message{Kind: loan.Copy, ID: id, Key: []byte("k"), Asked: before, Lasts: time.Minute, Item: loan.Item{Value: []byte("v")}})
		s.expectHit("for the earlier read", before, false)
	})
}

func TestWhatEndsACopy(t *testing.T) {
	for name, end := range map[string]func(f *fake, id uint64){
		"a Drop":              func(f *fake, id uint64) { f.send(loan.Message{Kind: loan.Drop, ID: id}) },
		"a DropAll":           func(f *fake, _ uint64) { f.send(loan.Message{Kind: loan.DropAll}) },
		"the end of its pipe": func(f *fake, _ uint64) { f.pipe.End(io.EOF) },
		"an unknown message":  func(f *fake, _ uint64) { f.send(loan.Message{Kind: 99}) },
		"its time":            func(*fake, uint64) { time.Sleep(lease / 2) },
	} {
		play(t, func(s *stage, f *fake) {
			end(f, s.lend(f, loan.Rest/2+lease/2))
			synctest.Wait()
			s.expectHit("after "+name, s.cache.Now(), false)
		})
	}
}

func TestOnlyAwaitedMessagesAreConfirmed(t *testing.T) {
	play(t, func(s *stage, f *fake) {
		s.lend(f, time.Minute)
		f.pipe.Queue(&loan.Message{Kind: loan.Drop, Awaited: true})
		f.pipe.Queue(&loan.Message{Kind: loan.Drop})
		f.send(loan.Message{Kind: loan.DropAll, Awaited: true})
		if m := f.take(loan.Confirm); m == nil || m.Count != 2 {
			t.Errorf("the proxy sends %+v", m)
		}
	})
}

func TestAnotherLoginHasOtherCopies(t *testing.T) {
	play(t, func(s *stage, f *fake) {
		s.lend(f, time.Minute)
		s.scope = s.cache.Scope(new(stage))
		s.expectHit("for another login", s.cache.Now(), false)
	})
}

func TestKeyIsWantedOnlyAfterRepeatedReadsOverSomeTime(t *testing.T) {
	play(t, func(s *stage, f *fake) {
		for range 1000 {
			s.scope.Get([]byte("burst"), s.cache.Now())
		}
		for range wantedAfter - 1 {
			s.scope.Get([]byte("rare"), s.cache.Now())
			time.Sleep(time.Minute)
		}
		if m := f.take(loan.Want); m != nil {
			t.Errorf("the proxy wants %s", m.Key)
		}
	})
}

func TestWantFindsTheLeader(t *testing.T) {
	play(t, func(s *stage, _ *fake) {
		// ask returns the controllers that a Want passes until it reaches the leader.
		ask := func(key, leader string) (path []string) {
			s.demand(key)
			for range 2 * len(s.all) {
				for _, f := range s.all {
					m := f.take(loan.Want)
					if m != nil {
						path = append(path, f.name)
					}
					if m != nil && f.name != leader {
						m.Kind, m.Controller = loan.Elsewhere, leader
						f.send(*m)
						time.Sleep(2 * gather)
					}
				}
			}
			return path
		}
		for _, c := range []struct {
			key, leader string
			path        []string
		}{
			{"first", "n3", []string{"n1", "n2", "n3"}},
			{"same leader", "n3", []string{"n3"}},
			{"known leader", "n2", []string{"n3", "n2"}},
			{"no leader", "n4", []string{"n2", "n3", "n1", "n2"}},
		} {
			if path := ask(c.key, c.leader); !slices.Equal(path, c.path) {
				t.Errorf("%s: the Want has passed %v", c.key, path)
			}
		}
		if s.logs.FilterField(zap.String("reason", string(noLeader))).Len() != 1 {
			t.Errorf("the log has %v", s.logs.All())
		}
	})
}

func TestRefusalIsLoggedOnce(t *testing.T) {
	play(t, func(s *stage, _ *fake) {
		for _, f := range s.all {
			f.refusal = "read-lease is not set"
		}
		for range 100 {
			s.demand("k")
		}
		if s.logs.Len() != 1 || s.logs.FilterField(zap.String("reason", "read-lease is not set")).Len() != 1 {
			t.Errorf("the log has %v", s.logs.All())
		}
	})
}

// Reads need both locks, and a log may block.
func TestRefusalIsLoggedWithoutLocks(t *testing.T) {
	play(t, func(s *stage, f *fake) {
		s.cache.log = s.cache.log.WithOptions(zap.Hooks(func(zapcore.Entry) error {
			for _, mu := range []*sync.Mutex{&s.cache.mu, &s.scope.mu} {
				if !mu.TryLock() {
					t.Error("a lock is held")
					continue
				}
				mu.Unlock()
			}
			return nil
		}))
		s.demand("k")
		m := *f.take(loan.Want)
		m.Kind, m.Hops = loan.Elsewhere, uint32(len(s.all))
		f.send(m)
		if s.logs.Len() != 1 {
			t.Errorf("the log has %v", s.logs.All())
		}
	})
}

// The leader's lease lapses unless it is asked twice within its length.
func TestRenewalsDoNotStayRareAfterDenials(t *testing.T) {
	play(t, func(s *stage, f *fake) {
		s.lend(f, time.Minute)
		var previous time.Duration
		requests, prompt := 0, 0
		for ms := range 3000 {
			time.Sleep(time.Millisecond)
			s.scope.Get([]byte("k"), s.cache.Now())
			m := f.take(loan.Renew)
			if m == nil {
				continue
			}
			requests++
			if ms > 2000 && m.Asked-previous < lease/10 {
				prompt++
			}
			previous, m.Kind = m.Asked, loan.Grant
			f.send(*m)
		}
		if prompt == 0 || requests > 200 {
			t.Errorf("of %d requests, %d have soon followed another in the last second", requests, prompt)
		}
	})
}

func TestPipesOfAnUnusedLoginAreClosed(t *testing.T) {
	play(t, func(s *stage, f *fake) {
		s.lend(f, time.Minute)
		time.Sleep(2 * unusedFor)
		if !f.pipe.HasEnded() || s.scope.IsOpen() || !s.cache.Scope(s).IsOpen() {
			t.Error("the scope is not replaced")
		}
	})
}

func TestPipeWithoutAnswersEnds(t *testing.T) {
	play(t, func(s *stage, f *fake) {
		s.lend(f, time.Minute)
		for range 2 { // the proxy may have been stalled, with the answer in its socket
			time.Sleep(longestSilence + lease)
			s.expectHit("without an answer", s.cache.Now(), false)
		}
		if f.pipe.HasEnded() {
			t.Error("the pipe has ended at the first look")
		}
		for range longestSilence / lease {
			time.Sleep(lease)
			s.expectHit("without an answer", s.cache.Now(), false)
		}
		synctest.Wait()
		if !f.pipe.HasEnded() {
			t.Error("the pipe is open")
		}
	})
}
