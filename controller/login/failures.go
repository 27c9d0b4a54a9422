package login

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
	// maxStreaks limits the machines that are followed for each user, so that the failures of one user hide none of another.
	maxStreaks = 64
)

// loginFailures records the recent failed logins of each user at each machine. The zero value is ready for use.
type loginFailures struct {
	mu     sync.Mutex
	byUser map[string]streaks
}

// streaks are those of one user, by host.
type streaks map[string]streak

type streak struct {
	first, last time.Time
	count       int
}

// note records a failure. user must not be a name that a client has made up.
func (f *loginFailures) note(user, host string, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.byUser == nil {
		f.byUser = make(map[string]streaks)
	}
	if f.byUser[user] == nil {
		f.byUser[user] = make(streaks)
	}
	all := f.byUser[user]
	all.forget(now)
	if s, known := all[host]; known {
		all[host] = streak{s.first, now, s.count + 1}
	} else if len(all) < maxStreaks {
		all[host] = streak{now, now, 1}
	}
}

func (all streaks) forget(now time.Time) {
	maps.DeleteFunc(all, func(_ string, s streak) bool { return now.Sub(s.last) > forgetFailure })
}

// lasting returns the users whose logins keep failing, each with the sorted hosts that they come from.
func (f *loginFailures) lasting(now time.Time) map[string][]string {
	f.mu.Lock()
	defer f.mu.Unlock()
	hosts := make(map[string][]string)
	for user, all := range f.byUser {
		all.forget(now)
		if len(all) == 0 {
			delete(f.byUser, user)
		}
		for host, s := range all {
			if s.count >= lastingFailures && s.last.Sub(s.first) >= lastingFailure {
				hosts[user] = append(hosts[user], host)
			}
		}
		slices.Sort(hosts[user])
	}
	return hosts
}
