package users

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestGuessesAreLimitedWithoutWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Guesses
		var last Attempt
		checked := func(key string, right bool) (n int) {
			for range 100 {
				last.generation++
				g.Try(key, last, func() bool {
					n++
					return right
				})
			}
			return n
		}
		began := time.Now()
		got := [...]int{checked("a", true), checked("a", false), checked("a", true), checked("b", false)}
		if got != [...]int{100, maxGuesses, 0, maxGuesses} || time.Since(began) > 0 {
			t.Errorf("%v were checked in %v", got, time.Since(began))
		}
		time.Sleep(2 * LoginPause)
		if n := checked("a", false); n != 2 {
			t.Errorf("%d were checked after two pauses", n)
		}
	})
}

func TestGuessesDoNotQueueBehindASlowHash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const hash, clients = 3 * LoginPause, 40
		var g Guesses
		var checks, logins atomic.Int64
		var all sync.WaitGroup
		began := time.Now()
		for i := range clients {
			var data Attempt
			for range i {
				data.generation++
			}
			all.Go(func() {
				g.Try("data", data, func() bool {
					checks.Add(1)
					time.Sleep(hash)
					return false
				})
			})
			all.Go(func() {
				g.Try("pool", Attempt{}, func() bool {
					if time.Since(began) == 0 { // a right password is hashed only once
						time.Sleep(hash)
					}
					logins.Add(1)
					return true
				})
			})
		}
		all.Wait()
		if took := time.Since(began); took != hash || checks.Load() != maxGuesses || logins.Load() != clients {
			t.Errorf("%d values were checked, and %d clients have logged in, in %v", checks.Load(), logins.Load(), took)
		}
	})
}
