package controller

import (
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
)

// openLogins returns a function that logs in as a, from one address.
func openLogins(t *testing.T, file string) (logIn func(password string) bool) {
	l := new(logins)
	if err := l.open(file, zap.NewNop(), func() {}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(l.close)
	return func(password string) bool {
		user, sure := l.quick("here:1", []byte("a"), []byte(password))
		if !sure {
			user, _ = l.check("here:1", []byte("a"), []byte(password), func() bool { return false })
		}
		return user != nil
	}
}

// retry has clients log in again and again, until the returned function is called.
func retry(clients int, attempt func(client int)) (stop func()) {
	var stopped atomic.Bool
	var running sync.WaitGroup
	for i := range clients {
		running.Go(func() {
			for !stopped.Load() {
				attempt(i)
			}
		})
	}
	return func() {
		stopped.Store(true)
		running.Wait()
	}
}

func TestOldPasswordsLockNobodyOut(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"a:new", hashed(t, "a", "new", "")} {
		synctest.Test(t, func(t *testing.T) {
			logIn := openLogins(t, authFile(t, line))
			defer retry(40, func(client int) { logIn(fmt.Sprint("old", client%3)) })()
			time.Sleep(5 * time.Second)
			for range 20 {
				began := time.Now()
				if ok := logIn("new"); !ok || time.Since(began) > 0 {
					t.Fatalf("the right password: accepted %v after %v", ok, time.Since(began))
				}
				time.Sleep(300 * time.Millisecond)
			}
		})
	}
}

func TestPasswordThatWasWrongMayBecomeRight(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		file := authFile(t, "a:old")
		logIn := openLogins(t, file)
		if logIn("next") {
			t.Fatal("accepted")
		}
		if err := os.WriteFile(file, []byte("a:next"), 0o600); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		if !logIn("next") {
			t.Error("rejected")
		}
	})
}

// New wrong passwords are checked one a second, and the right one has its turn among them.
func TestGuessesAreSlow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		logIn := openLogins(t, authFile(t, "a:right"))
		logIn("first")
		began := time.Now()
		var guesses atomic.Int64
		defer retry(4, func(int) { logIn(fmt.Sprint(guesses.Add(1))) })()
		for range 10 {
			if !logIn("right") {
				t.Fatal("the right password was rejected")
			}
			synctest.Wait()
		}
		if most := int64(time.Since(began)/loginPause) + 4; guesses.Load() > most {
			t.Errorf("%d guesses in %v", guesses.Load(), time.Since(began))
		}
	})
}
