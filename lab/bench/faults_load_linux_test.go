package bench

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune/lab/testbed"
)

// The size and the pace of an application.
const (
	cachedValues, firstSessions, lockCount = 500, 1000, 20

	pageEvery     = 10 * time.Millisecond
	clientTimeout = 3 * time.Second
	lockHeldFor   = 100 * time.Millisecond
	lockSeconds   = 5 // the TTL
)

// An application caches values, keeps sessions and takes locks, and counts what goes wrong. It runs on several machines, each
// of which has a client. It begins its commands at a fixed rate, whether or not the earlier ones have ended, and repeats none.
type application struct {
	clients []*memcache.Client
	values  [cachedValues]cachedValue
	holders [lockCount]atomic.Int32

	mu       sync.Mutex      // guards sessions
	sessions []*savedSession // those that were acknowledged

	commands, failed, oldValues, lostSessions, locksTaken, secondHolders atomic.Int64
}

// A cachedValue is a number that grows with each change, and has one writer at a time.
type cachedValue struct {
	writing      sync.Mutex // guards begun
	begun        int64
	acknowledged atomic.Int64 // the newest set or delete that has succeeded
}

type savedSession struct {
	key    string
	isLost atomic.Bool
}

// newApplication returns an application that has stored its values and its first sessions.
func newApplication(b *testing.B, fronts []string) *application {
	a := &application{}
	for _, addr := range fronts {
		c := memcache.New(addr)
		c.Timeout, c.MaxIdleConns = clientTimeout, 64
		b.Cleanup(func() { c.Close() })
		a.clients = append(a.clients, c)
	}
	for i := range cachedValues {
		a.change(i)
	}
	for range firstSessions {
		a.logIn()
	}
	if failed := a.failed.Load(); failed > 0 {
		b.Fatalf("%d commands have failed before any fault", failed)
	}
	a.commands.Store(0)
	return a
}

func (a *application) anyClient() *memcache.Client { return a.clients[rand.IntN(len(a.clients))] }

// answered counts a command with its result, and reports whether it has had a proper answer.
func (a *application) answered(err error) bool {
	a.commands.Add(1)
	isAnswer := err == nil || errors.Is(err, memcache.ErrCacheMiss) || errors.Is(err, memcache.ErrNotStored)
	if !isAnswer {
		a.failed.Add(1)
	}
	return isAnswer
}

// run returns when ctx and all commands have ended.
func (a *application) run(ctx context.Context) {
	var commands sync.WaitGroup
	defer commands.Wait()
	pages := time.NewTicker(pageEvery)
	defer pages.Stop()
	for page := 0; ctx.Err() == nil; page++ {
		<-pages.C
		commands.Go(func() { a.read(rand.IntN(cachedValues)) })
		commands.Go(func() { a.visit(a.anySession()) })
		commands.Go(func() { a.lock(rand.IntN(lockCount)) })
		if page%4 == 0 {
			commands.Go(func() { a.change(rand.IntN(cachedValues)) })
		}
		if page%10 == 0 {
			commands.Go(a.logIn)
		}
	}
}

// change sets a value, or deletes it at each fifth change.
func (a *application) change(i int) {
	v, key := &a.values[i], fmt.Sprint("value:", i)
	if !v.writing.TryLock() {
		return
	}
	defer v.writing.Unlock()
	v.begun++
	var err error
	if (v.begun+int64(i))%5 == 0 {
		err = a.anyClient().Delete(key)
	} else {
		err = a.anyClient().Set(&memcache.Item{Key: key, Value: strconv.AppendInt(nil, v.begun, 10)})
	}
	if a.answered(err) {
		v.acknowledged.Store(v.begun)
	}
}

// read counts a value as old if a later change was acknowledged before the get began.
func (a *application) read(i int) {
	least := a.values[i].acknowledged.Load()
	item, err := a.anyClient().Get(fmt.Sprint("value:", i))
	if !a.answered(err) || item == nil {
		return
	}
	if number, _ := strconv.ParseInt(string(item.Value), 10, 64); number < least {
		a.oldValues.Add(1)
	}
}

func (a *application) logIn() {
	s := &savedSession{key: fmt.Sprint("session:", rand.Uint64())}
	if a.answered(a.anyClient().Set(&memcache.Item{Key: s.key, Value: []byte("user")})) {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.sessions = append(a.sessions, s)
	}
}

func (a *application) anySession() *savedSession {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.sessions[rand.IntN(len(a.sessions))]
}

func (a *application) visit(s *savedSession) {
	_, err := a.anyClient().Get(s.key)
	if a.answered(err) && err != nil {
		a.lose(s)
	}
}

func (a *application) lose(s *savedSession) {
	if !s.isLost.Swap(true) {
		a.lostSessions.Add(1)
	}
}

// checkSessions counts those sessions as lost, too, that cannot be read now. Call it after run.
func (a *application) checkSessions() {
	var reads sync.WaitGroup
	for _, s := range a.sessions {
		reads.Go(func() {
			if _, err := a.anyClient().Get(s.key); err != nil {
				a.lose(s)
			}
		})
		time.Sleep(time.Millisecond)
	}
	reads.Wait()
}

// lock takes a lock with add, if it is free, and releases it after a moment.
func (a *application) lock(i int) {
	c, key := a.anyClient(), fmt.Sprint("lock:", i)
	err := c.Add(&memcache.Item{Key: key, Value: []byte("held"), Expiration: lockSeconds})
	if !a.answered(err) || err != nil {
		return
	}
	a.locksTaken.Add(1)
	if a.holders[i].Add(1) > 1 {
		a.secondHolders.Add(1)
	}
	time.Sleep(lockHeldFor)
	a.holders[i].Add(-1)
	a.answered(c.Delete(key))
}

func (a *application) figures() figures {
	return figures{
		"commands": float64(a.commands.Load()), "failed": float64(a.failed.Load()), "old-values": float64(a.oldValues.Load()),
		"sessions": float64(len(a.sessions)), "lost-sessions": float64(a.lostSessions.Load()),
		"locks": float64(a.locksTaken.Load()), "second-holders": float64(a.secondHolders.Load()),
	}
}

// Servers that share nothing have each fault that an application counts, and a single server has none.
func TestApplicationCountsWhatGoesWrong(t *testing.T) {
	path, err := testbed.FindMemcached()
	if err != nil {
		t.Skip(err)
	}
	var servers [2]*memcache.Client
	for i := range servers {
		m, err := testbed.StartMemcached(path, "")
		if err != nil {
			t.Fatal(err)
		}
		defer m.Kill()
		servers[i] = memcache.New(m.Addr)
		servers[i].Timeout = testbed.Patience
		defer servers[i].Close()
	}
	for want, second := range servers {
		a := &application{}
		at := func(c *memcache.Client) { a.clients = []*memcache.Client{c} }
		at(servers[0])
		a.change(1)
		a.logIn()
		a.holders[0].Add(1)
		if err := servers[0].Set(&memcache.Item{Key: "lock:0"}); err != nil {
			t.Fatal(err)
		}
		at(second)
		a.change(1)
		a.visit(a.anySession())
		a.checkSessions()
		a.lock(0)
		at(servers[0])
		a.read(1)
		for _, unit := range []string{"old-values", "lost-sessions", "second-holders"} {
			if have := a.figures()[unit]; have != float64(want) {
				t.Errorf("with %d servers, there are %v %s", want+1, have, unit)
			}
		}
	}
}
