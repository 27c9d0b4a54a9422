package login

import (
	"cmp"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/attunekv/attune/controller/telemetry"
	"github.com/attunekv/attune/internal/access/users"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/internal/transport/address"
)

// Logins authenticates clients. The zero value has no auth-file. Once Open has returned, any goroutine may use it.
type Logins struct {
	audit     *zap.Logger
	users     *users.Users  // nil: authentication is disabled
	hashing   chan struct{} // semaphore that bounds concurrent hashing
	ok, wrong atomic.Uint64
	throttle  users.Throttle
	guesses   users.Guesses
	failures  loginFailures
	reloaded  atomic.Pointer[chan struct{}] // is closed and replaced at each reload; nil without auth-file
}

// Open reads the auth-file, if there is one. changed is called after each reload.
func (l *Logins) Open(file string, log *zap.Logger, changed func()) (err error) {
	if file == "" {
		return nil
	}
	l.audit = telemetry.Audit(log)
	l.hashing = make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2))
	warn := func() {
		for _, warning := range l.users.Warnings() {
			log.Warn("auth-file may have a mistake", zap.String("file", file), zap.String("where", warning))
		}
	}
	l.reloaded.Store(new(make(chan struct{})))
	l.users, err = users.Open(file, func(err error) {
		if err != nil {
			log.Error("auth-file was not reloaded; the previous users stay", zap.Error(err))
			return
		}
		close(*l.reloaded.Swap(new(make(chan struct{}))))
		log.Info("auth-file reloaded", zap.Bool("anonymous", l.users.Anonymous()))
		warn()
		changed()
	})
	if err != nil {
		return err
	}
	warn()
	if l.users.Anonymous() {
		log.Warn("clients need no login: auth-file has the line anonymous", zap.String("file", file))
	}
	return nil
}

// Users returns the users of the auth-file, or nil if there is none.
func (l *Logins) Users() *users.Users { return l.users }

// NextReload returns a channel that is closed at the next reload, or nil without auth-file.
func (l *Logins) NextReload() <-chan struct{} {
	if l.users == nil {
		return nil
	}
	return *l.reloaded.Load()
}

// Close stops following the auth-file.
func (l *Logins) Close() {
	if l.users != nil {
		l.users.Close()
	}
}

// Count counts a login that neither Quick nor Check has decided.
func (l *Logins) Count(isAccepted bool) {
	if isAccepted {
		l.ok.Add(1)
	} else {
		l.wrong.Add(1)
	}
}

// Totals returns how many logins were accepted and rejected.
func (l *Logins) Totals() (accepted, rejected uint64) { return l.ok.Load(), l.wrong.Load() }

// Failing returns the users whose logins keep failing, each with the sorted hosts that they come from.
func (l *Logins) Failing() map[string][]string { return l.failures.lasting(time.Now()) }

var (
	loginsDesc  = prometheus.NewDesc("attune_logins_total", "Logins of clients, accepted and rejected.", []string{"result"}, nil)
	failingDesc = prometheus.NewDesc("attune_failing_login_machines", "Machines from which the logins of a user keep failing; absent if there are none.", []string{"user"}, nil)
	usersDesc   = prometheus.NewDesc("attune_auth_file_ok", "1 if the newest content of auth-file is in use; absent without auth-file.", nil, nil)
)

// Collect collects the metrics of logins.
func (l *Logins) Collect(s *telemetry.Scrape) {
	if l.users != nil {
		s.Count(loginsDesc, float64(l.ok.Load()), "accepted")
		s.Count(loginsDesc, float64(l.wrong.Load()), "rejected")
		s.Flag(usersDesc, l.users.Err() == nil)
		for user, hosts := range l.Failing() {
			s.Gauge(failingDesc, float64(len(hosts)), strings.ToValidUTF8(user, "?"))
		}
	}
}

// failed counts and logs a failed login. An unknown name is left out, as it may be a password.
func (l *Logins) failed(remote string, name []byte) {
	l.wrong.Add(1)
	if user := l.users.Existing(name); user != "" {
		l.failures.note(user, string(address.Of(remote).Host()), time.Now())
	}
	l.audit.Warn("login failed", zap.String("client", remote), zap.String("user", cmp.Or(l.users.Known(name), "not in auth-file")))
}

// origin returns the key under which l.throttle tracks the logins of a user from a client's address. Names that a client can make
// up share one key.
func (l *Logins) origin(remote string, name []byte) string {
	if i := strings.LastIndexByte(remote, ':'); i >= 0 {
		remote = remote[:i]
	}
	if listed := l.users.Listed(name); listed != "" {
		return remote + " " + listed
	}
	return remote
}

// Quick checks a name and password without waiting or hashing. If sure is false, the caller must call Check.
func (l *Logins) Quick(remote string, name, password []byte) (user *users.User, sure bool) {
	if application := l.users.Application(name, password); application != nil { // the wrong passwords of others do not delay it
		l.ok.Add(1)
		return application, true
	}
	from := l.origin(remote, name)
	if l.throttle.Pause(from) > 0 {
		return nil, false
	}
	attempt := l.users.Attempt(name, password) // before the check, as auth-file may change meanwhile
	user, sure = l.users.Quick(name, password)
	switch {
	case user != nil:
		l.ok.Add(1)
	case !sure || l.throttle.Repeats(from, attempt):
		return nil, false
	default:
		l.throttle.Fail(from, attempt)
		l.failed(remote, name)
	}
	return user, true
}

// Check waits until the throttle allows the attempt, then verifies a name and password. It may block for seconds, and
// stops waiting when stop returns true.
func (l *Logins) Check(remote string, name, password []byte, stop func() bool) (*users.User, error) {
	var user *users.User
	stopped := l.throttle.Try(l.origin(remote, name), l.users.Attempt(name, password), stop, func() bool {
		user = l.verify(name, password)
		return user != nil
	})
	switch {
	case stopped:
		return nil, failure.Draining
	case user == nil:
		l.failed(remote, name)
	default:
		l.ok.Add(1)
	}
	return user, nil
}

// Guess checks a value that is probably data, and returns nil unless it is found to be a name and its password. It may block while
// passwords are hashed. A wrong guess is no failed login.
func (l *Logins) Guess(remote string, name, password []byte) (user *users.User) {
	if application := l.users.Application(name, password); application != nil {
		return application
	}
	l.guesses.Try(l.origin(remote, name), l.users.Attempt(name, password), func() bool {
		user = l.verify(name, password)
		return user != nil
	})
	return user
}

// verify returns the user with that name and password, or nil. It may block while passwords are hashed.
func (l *Logins) verify(name, password []byte) *users.User {
	user, sure := l.users.Quick(name, password)
	if sure {
		return user
	}
	l.hashing <- struct{}{}
	defer func() { <-l.hashing }()
	return l.users.Slow(name, password)
}
