package users

import (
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
