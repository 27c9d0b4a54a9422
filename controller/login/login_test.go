package login

import (
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/access/users"
)

// openLogins returns a function that logs in as a, from one address.
func openLogins(t *testing.T, file string) (logIn func(password string) bool) {
	l := new(Logins)
	if err := l.Open(file, zap.NewNop(), func() {}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(l.Close)
	return func(password string) bool {
		user, sure := l.Quick("here:1", []byte("a"), []byte(password))
		if !sure {
			user, _ = l.Check("here:1", []byte("a"), []byte(password), func() bool { return false })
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
		if most := int64(time.Since(began)/users.LoginPause) + 4; guesses.Load() > most {
			t.Errorf("%d guesses in %v", guesses.Load(), time.Since(began))
		}
	})
}

// A failed login delays the next one of that user from that address only.
func TestFailedLoginsWait(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var l Logins
		if err := l.Open(authFile(t, "a:x", "b:x"), zap.NewNop(), func() {}); err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		for _, c := range []struct {
			remote, name, password string
			ok                     bool
			wait                   time.Duration
		}{
			{"here:1", "a", "wrong", false, 0},
			{"here:2", "b", "x", true, 0},
			{"there:1", "a", "x", true, 0},
			{"here:3", "a", "x", true, users.LoginPause},
			{"here:4", "a", "x", true, 0},
		} {
			began := time.Now()
			user, sure := l.Quick(c.remote, []byte(c.name), []byte(c.password))
			if !sure {
				user, _ = l.Check(c.remote, []byte(c.name), []byte(c.password), func() bool { return false })
			}
			if took := time.Since(began); (user != nil) != c.ok || took != c.wait {
				t.Errorf("%+v: user %v after %v", c, user, took)
			}
		}
	})
}
