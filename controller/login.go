package controller

import (
	"cmp"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/internal/users"
	"github.com/attunekv/attune/protocol"
)

const (
	// loginPause delays the next login of the same user from the same address after a failure, which
	// slows password guessing.
	loginPause = time.Second
	// loginTimeout is how long a login may be queued before it fails unchecked.
	loginTimeout = 10 * time.Second
)

// logins authenticates clients. A password is compared with its hash on a separate goroutine, as that
// takes about 50 ms: see session.login.
type logins struct {
	log       *zap.Logger
	users     *users.Users  // nil: authentication is disabled
	hashing   chan struct{} // semaphore that bounds concurrent hashing
	ok, wrong atomic.Uint64

	mu     sync.Mutex
	paused map[string]time.Time // until when, by address and user; guarded by mu
}

// open reads the auth-file, if there is one. changed is called after each reload.
func (l *logins) open(file string, log *zap.Logger, changed func()) (err error) {
	if file == "" {
		return nil
	}
	l.log = log
	l.hashing = make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2))
	l.paused = make(map[string]time.Time)
	l.users, err = users.Open(file, func(err error) {
		if err != nil {
			log.Error("auth-file was not reloaded; the previous users stay", zap.Error(err))
			return
		}
		log.Info("auth-file reloaded", zap.Bool("anonymous", l.users.Anonymous()))
		changed()
	})
	if err == nil && l.users.Anonymous() {
		log.Warn("clients need no login: auth-file has the line anonymous", zap.String("file", file))
	}
	return err
}

func (l *logins) close() {
	if l.users != nil {
		l.users.Close()
	}
}

// collect collects the metrics of logins.
func (l *logins) collect(s *admin.Scrape) {
	if l.users != nil {
		s.Count(loginsDesc, float64(l.ok.Load()), "accepted")
		s.Count(loginsDesc, float64(l.wrong.Load()), "rejected")
		s.Flag(usersDesc, l.users.Err() == nil)
	}
}

// pause returns how long logins of a user from an address must wait; 0 for no delay.
func (l *logins) pause(from string) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(0, time.Until(l.paused[from]))
}

// record counts a login and, if it failed, delays the next one.
func (l *logins) record(remote string, name []byte, ok bool) {
	if ok {
		l.ok.Add(1)
		return
	}
	l.failed(remote, name)
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	for other, until := range l.paused {
		if until.Before(now) {
			delete(l.paused, other)
		}
	}
	l.paused[l.origin(remote, name)] = now.Add(loginPause)
}

// failed counts and logs a failed login. An unknown name is left out, as it may be a password.
func (l *logins) failed(remote string, name []byte) {
	l.wrong.Add(1)
	l.log.Warn("login failed", zap.String("client", remote), zap.String("user", cmp.Or(l.users.Known(name), "not in auth-file")))
}

// origin returns the key in l.paused of a user at a client's address.
func (l *logins) origin(remote string, name []byte) string {
	if i := strings.LastIndexByte(remote, ':'); i >= 0 {
		remote = remote[:i]
	}
	if known := l.users.Known(name); known != "" {
		return remote + " " + known
	}
	return remote
}

// quick checks a name and password if that takes no time. Otherwise sure is false: call check.
func (l *logins) quick(remote string, name, password []byte) (user *users.User, sure bool) {
	if l.pause(l.origin(remote, name)) > 0 {
		return nil, false
	}
	if user, sure = l.users.Quick(name, password); sure {
		l.record(remote, name, user != nil)
	}
	return user, sure
}

// check waits for its turn, then verifies a name and password. It may block for long.
func (l *logins) check(remote string, name, password []byte, over func() bool) (*users.User, error) {
	from := l.origin(remote, name)
	for until := time.Now().Add(loginTimeout); ; time.Sleep(min(l.pause(from), 100*time.Millisecond)) {
		l.hashing <- struct{}{}
		if over() {
			<-l.hashing
			return nil, errLeaving
		}
		if l.pause(from) == 0 { // other logins may have failed meanwhile
			user := l.users.Slow(name, password)
			l.record(remote, name, user != nil)
			<-l.hashing
			return user, nil
		}
		<-l.hashing
		if time.Now().After(until) {
			l.failed(remote, name)
			return nil, nil
		}
	}
}

// login handles an authentication request. Slow checks are detached from the event loop, like long
// responses.
func (s *session) login(r *protocol.Request) {
	l := s.logins
	if r.User == nil { // another mechanism, or no message of this one
		l.wrong.Add(1)
		s.out.grew(r.AppendLogin(s.out.buf, false))
		return
	}
	entered := func(user *users.User) bool {
		if user != nil {
			s.parser.LoggedIn()
			s.maxBatch = batchSize
			s.enter(user)
		}
		return user != nil
	}
	if user, sure := l.quick(s.remote, r.User, r.Password); sure {
		s.out.grew(r.AppendLogin(s.out.buf, entered(user)))
		return
	}
	s.detached = func(emit func([]byte) error) error {
		user, err := l.check(s.remote, r.User, r.Password, s.env.draining.Load)
		if err != nil {
			return emit(r.AppendError(nil, err.Error()))
		}
		return emit(r.AppendLogin(nil, entered(user)))
	}
}

// enter sets the session's user.
func (s *session) enter(user *users.User) {
	s.user, s.limited = user, user.Limited()
}

// restrict refuses those commands of the batch that the user may not use.
func (s *session) restrict() {
	for i := range s.n {
		r := &s.work.batch[i]
		switch r.Kind {
		case protocol.Op:
			if !mayExecute(s.user, &r.Op) {
				r.Deny()
			}
		case protocol.Dump: // it lists all keys
			if len(s.user.Prefixes) > 0 {
				r.Deny()
			}
		case protocol.Shutdown:
			r.Deny()
		}
	}
}

// mayExecute reports whether user may execute the operation. Reads of a read-only user take no lease:
// it would keep other clients from writing a value that this user cannot write.
func mayExecute(user *users.User, op *attune.Op) bool {
	if op.Verb == attune.Flush && !op.FlushesPrefix() {
		return false
	}
	if user.ReadOnly {
		if !isRead(op) || op.Mode.Has(attune.Vivify) || op.Mode.Has(attune.Recache) {
			return false
		}
		op.Mode &^= attune.Lease
	}
	return user.MayUse(op.Key.Text)
}
