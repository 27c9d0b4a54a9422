package server

import (
	"maps"
	"sync"
	"time"

	"github.com/attunekv/attune/internal/failure"
	"github.com/attunekv/attune/internal/users"
)

const (
	// loginPause delays the next login of the same user from the same address after a wrong password,
	// which slows password guessing.
	loginPause = time.Second
	// loginTimeout is how long a login may be queued before it fails unchecked.
	loginTimeout = 10 * time.Second
	// keepOrigin is how long the wrong passwords of an origin are remembered after its last login.
	keepOrigin = time.Minute
	// maxWrong is how many wrong passwords of an origin are remembered.
	maxWrong = 256
)

// origins limits each origin, a user at an address, to one new wrong password in each loginPause. A
// wrong password that is repeated reveals nothing, so it delays only its own client: clients that
// retry an old password do not lock out those with the new one. The zero value is ready for use.
type origins struct {
	mu    sync.Mutex // guards the rest, and the fields of each origin but turn
	byKey map[string]*origin
	swept time.Time
}

// origin is the state of a user at an address. It is created when a login from there cannot be accepted at once.
type origin struct {
	turn   chan struct{} // full while a login is checked; the others wait in the order of their arrival
	paused time.Time     // logins wait until this time
	wrong  map[users.Attempt]bool
	used   time.Time
}

// use returns the origin of a key, which it creates if needed, and drops those that are idle.
func (all *origins) use(key string) *origin {
	all.mu.Lock()
	defer all.mu.Unlock()
	now := time.Now()
	if now.Sub(all.swept) > keepOrigin {
		maps.DeleteFunc(all.byKey, func(_ string, o *origin) bool { return now.Sub(o.used) > keepOrigin })
		all.swept = now
	}
	if all.byKey == nil {
		all.byKey = make(map[string]*origin)
	}
	if all.byKey[key] == nil {
		all.byKey[key] = &origin{turn: make(chan struct{}, 1), wrong: make(map[users.Attempt]bool)}
	}
	all.byKey[key].used = now
	return all.byKey[key]
}

// pause returns how long the logins of an origin must wait; 0 for no delay.
func (all *origins) pause(key string) time.Duration {
	all.mu.Lock()
	defer all.mu.Unlock()
	if o := all.byKey[key]; o != nil {
		return max(0, time.Until(o.paused))
	}
	return 0
}

// repeats reports whether an attempt of an origin has failed before.
func (all *origins) repeats(key string, attempt users.Attempt) bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	o := all.byKey[key]
	return o != nil && o.wrong[attempt]
}

// fail records a new wrong password.
func (all *origins) fail(key string, attempt users.Attempt) {
	o := all.use(key)
	all.mu.Lock()
	defer all.mu.Unlock()
	if len(o.wrong) == maxWrong {
		clear(o.wrong)
	}
	o.wrong[attempt] = true
	o.paused = time.Now().Add(loginPause)
}

// try calls verify when it is the turn of the attempt, unless that has failed before, or has waited for
// loginTimeout. verify reports whether the password is right. The error is failure.Draining if over has
// ended the wait.
func (all *origins) try(key string, attempt users.Attempt, over, verify func() bool) error {
	o := all.use(key)
	if all.repeats(key, attempt) {
		return delayLogin(loginPause, over)
	}
	select {
	case o.turn <- struct{}{}:
	case <-time.After(loginTimeout):
		return nil
	}
	defer func() { <-o.turn }()
	if all.repeats(key, attempt) { // another client has sent it meanwhile
		return nil
	}
	if err := delayLogin(all.pause(key), over); err != nil {
		return err
	}
	if !verify() {
		all.fail(key, attempt)
	}
	return nil
}

// delayLogin sleeps for d, and returns failure.Draining as soon as over returns true.
func delayLogin(d time.Duration, over func() bool) error {
	for until := time.Now().Add(d); !over(); {
		left := time.Until(until)
		if left <= 0 {
			return nil
		}
		time.Sleep(min(left, 100*time.Millisecond))
	}
	return failure.Draining
}
