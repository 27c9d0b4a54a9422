package users

import (
	"maps"
	"sync"
	"time"
)

const (
	// LoginPause delays the next login of the same user from the same address after a wrong password,
	// which slows password guessing.
	LoginPause = time.Second
	// loginTimeout is how long a login may be queued before it fails unchecked.
	loginTimeout = 10 * time.Second
	// keepOrigin is how long the wrong passwords of an origin are remembered after its last login.
	keepOrigin = time.Minute
	// maxWrong is how many wrong passwords of an origin are remembered.
	maxWrong = 256
)

// Throttle limits each origin, a user at an address, to one new wrong password in each [LoginPause]. A
// wrong password that is repeated reveals nothing, so it delays only its own client: clients that
// retry an old password do not lock out those with the new one. The caller gives each origin a key.
// The zero value is ready for use, and its methods may be called concurrently.
type Throttle struct {
	mu    sync.Mutex // guards the fields below, and all fields of each origin except turn
	byKey map[string]*origin
	swept time.Time // when idle origins were last dropped
}

// origin is the state of a user at an address. It is created when a login from there cannot be accepted at once.
type origin struct {
	turn   chan struct{} // full while a login is checked; the others wait in the order of their arrival
	paused time.Time     // logins wait until this time
	wrong  map[Attempt]bool
	used   time.Time
}

// use returns the origin of a key, which it creates if needed, and drops idle origins.
func (th *Throttle) use(key string) *origin {
	th.mu.Lock()
	defer th.mu.Unlock()
	now := time.Now()
	if now.Sub(th.swept) > keepOrigin {
		maps.DeleteFunc(th.byKey, func(_ string, o *origin) bool { return now.Sub(o.used) > keepOrigin })
		th.swept = now
	}
	if th.byKey == nil {
		th.byKey = make(map[string]*origin)
	}
	if th.byKey[key] == nil {
		th.byKey[key] = &origin{turn: make(chan struct{}, 1), wrong: make(map[Attempt]bool)}
	}
	th.byKey[key].used = now
	return th.byKey[key]
}

// Pause returns how long the logins of an origin must wait; 0 for no delay.
func (th *Throttle) Pause(key string) time.Duration {
	th.mu.Lock()
	defer th.mu.Unlock()
	if o := th.byKey[key]; o != nil {
		return max(0, time.Until(o.paused))
	}
	return 0
}

// Repeats reports whether an attempt of an origin has failed before.
func (th *Throttle) Repeats(key string, attempt Attempt) bool {
	th.mu.Lock()
	defer th.mu.Unlock()
	o := th.byKey[key]
	return o != nil && o.wrong[attempt]
}

// Fail records a new wrong password.
func (th *Throttle) Fail(key string, attempt Attempt) { th.fail(key, attempt, LoginPause) }

// fail records a new wrong password, and sets the pause of its origin.
func (th *Throttle) fail(key string, attempt Attempt, pause time.Duration) {
	o := th.use(key)
	th.mu.Lock()
	defer th.mu.Unlock()
	if len(o.wrong) == maxWrong {
		clear(o.wrong)
	}
	o.wrong[attempt] = true
	o.paused = time.Now().Add(pause)
}

// Try waits for the attempt's turn, and calls verify, which reports whether the password is right. It does not call
// verify if the attempt has failed before, or has waited ten seconds for its turn. stop is polled during pauses, and
// ends them by returning true; Try reports whether that happened.
func (th *Throttle) Try(key string, attempt Attempt, stop, verify func() bool) (stopped bool) {
	o := th.use(key)
	if th.Repeats(key, attempt) {
		return sleep(LoginPause, stop)
	}
	select {
	case o.turn <- struct{}{}:
	case <-time.After(loginTimeout):
		return false
	}
	defer func() { <-o.turn }()
	if th.Repeats(key, attempt) { // another client has sent it meanwhile
		return false
	}
	if sleep(th.Pause(key), stop) {
		return true
	}
	if !verify() {
		th.Fail(key, attempt)
	}
	return false
}

// sleep waits for d, or until stop returns true. It reports whether stop ended the wait.
func sleep(d time.Duration, stop func() bool) (stopped bool) {
	for until := time.Now().Add(d); !stop(); {
		left := time.Until(until)
		if left <= 0 {
			return false
		}
		time.Sleep(min(left, 100*time.Millisecond))
	}
	return true
}
