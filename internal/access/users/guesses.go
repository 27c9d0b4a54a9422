package users

import (
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"
)

// maxGuesses is how many new wrong guesses an origin may make at once.
const maxGuesses = 5

// Guesses limits the checks of values that could be passwords, but are probably data. Like [Throttle], it allows each origin one new
// wrong value in each [LoginPause], on average. But data must not queue, so a value beyond that limit is not checked at all.
// The zero value is ready for use, and Try may be called concurrently.
type Guesses struct {
	checks singleflight.Group // the connections of a pool send one password at once, which takes one guess

	mu      sync.Mutex     // guards running, and makes a change of a pause one step
	running map[string]int // the checks in progress, by origin
	wrong   Throttle       // the pause of an origin is the time until it has all its guesses again
}

// Try calls verify, which reports whether the password is right, unless the attempt has failed before or its origin has no guess
// left. It waits only for a call of verify with the same attempt.
func (g *Guesses) Try(key string, attempt Attempt, verify func() bool) {
	checkedHere := false
	right, _, _ := g.checks.Do(fmt.Sprint(key, attempt), func() (any, error) {
		checkedHere = true
		if !g.begin(key, attempt) {
			return false, nil
		}
		right := verify()
		g.end(key, attempt, right)
		return right, nil
	})
	if right.(bool) && !checkedHere {
		verify() // it finds the user for this caller, too
	}
}

// begin reports whether an attempt may be checked. A check counts as a wrong guess until end, however long it takes.
func (g *Guesses) begin(key string, attempt Attempt) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	spent := g.wrong.Pause(key) + time.Duration(g.running[key])*LoginPause
	if spent > (maxGuesses-1)*LoginPause || g.wrong.Repeats(key, attempt) {
		return false
	}
	if g.running == nil {
		g.running = make(map[string]int)
	}
	g.running[key]++
	return true
}

func (g *Guesses) end(key string, attempt Attempt, right bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.running[key]--
	if g.running[key] == 0 {
		delete(g.running, key)
	}
	if !right {
		g.wrong.fail(key, attempt, g.wrong.Pause(key)+LoginPause)
	}
}
