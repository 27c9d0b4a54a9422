package server

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// A proxy without a valid login cannot report that. So the controller notices whose logins keep failing.

const (
	// Logins keep failing once lastingFailures have failed, over at least lastingFailure. A proxy tries again every 3 s.
	lastingFailures, lastingFailure = 3, 5 * time.Second
	// forgetFailure is the time without a failure after which a streak is over.
	forgetFailure = 15 * time.Second
	// maxStreaks limits the streaks that are followed, as any client can make up names of applications.
	maxStreaks = 64
)

// loginFailures records the recent failed logins of each user at each machine. The zero value is ready for use.
type loginFailures struct {
	mu      sync.Mutex
	streaks map[userAt]streak
}

type userAt struct{ user, host string }

type streak struct {
	first, last time.Time
	count       int
}

func (f *loginFailures) note(who userAt, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.forgetLocked(now)
	if f.streaks == nil {
		f.streaks = make(map[userAt]streak)
	}
	if s, known := f.streaks[who]; known {
		f.streaks[who] = streak{s.first, now, s.count + 1}
	} else if len(f.streaks) < maxStreaks {
		f.streaks[who] = streak{now, now, 1}
	}
}

func (f *loginFailures) forgetLocked(now time.Time) {
	maps.DeleteFunc(f.streaks, func(_ userAt, s streak) bool { return now.Sub(s.last) > forgetFailure })
}

// lasting returns the users whose logins keep failing, each with the sorted hosts that they come from.
func (f *loginFailures) lasting(now time.Time) map[string][]string {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.forgetLocked(now)
	hosts := make(map[string][]string)
	for who, s := range f.streaks {
		if s.count >= lastingFailures && s.last.Sub(s.first) >= lastingFailure {
			hosts[who.user] = append(hosts[who.user], who.host)
		}
	}
	for _, ofUser := range hosts {
		slices.Sort(ofUser)
	}
	return hosts
}

// FailingLogins returns the users whose logins keep failing, each with the sorted hosts that they come from. The host of a unix
// socket is empty.
func (srv *Server) FailingLogins() map[string][]string {
	return srv.logins.failures.lasting(time.Now())
}
