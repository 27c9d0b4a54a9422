package proxy

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/attunekv/attune/internal/report/usage"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/upstream"
)

// A report speaks only for its own login, so a port counts the commands of each user apart. report.go sends these counts.

const (
	// maxMeters limits the users, besides the proxy's own, for which a port reports. Further ones are left out.
	maxMeters = 64
	// maxPasswords limits the passwords that a meter keeps. A user has several while its clients change from one to another.
	maxPasswords = 8
)

// meter has the counts of one user at a port, since they were last taken.
type meter struct {
	user string // empty for the proxy's own login, or none

	commands, failed, hits, misses, cached atomic.Uint64
	latencies                              latencies

	// meters.mu guards these. They are unused for the proxy's own login.
	passwords []string // those that no controller has rejected, in the order of their last logins
	sessions  int

	reporter reporter // only port.reportAll and its goroutines use it
}

func (m *meter) forgetLocked(password string) {
	m.passwords = slices.DeleteFunc(m.passwords, func(other string) bool { return other == password })
}

// take returns the counts, and resets them.
func (m *meter) take() usage.Counts {
	c := usage.Counts{
		Commands: m.commands.Swap(0), Failed: m.failed.Swap(0), Hits: m.hits.Swap(0), Misses: m.misses.Swap(0), Cached: m.cached.Swap(0),
		Took: m.latencies.sum.Swap(0),
	}
	for i := range c.Latencies {
		c.Latencies[i] = m.latencies.buckets[i].Swap(0)
	}
	return c
}

// meters are those of a port.
type meters struct {
	ownUser string // the user of the proxy's own login, if it has one
	own     meter

	mu     sync.Mutex
	byUser map[string]*meter
}

// join returns the meter of a session that has just got its login. The session must leave it later.
func (all *meters) join(as upstream.Login) *meter {
	if as.User == "" || as.User == all.ownUser {
		return &all.own
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	m := all.byUser[as.User]
	if m == nil {
		m = &meter{user: as.User}
	}
	if len(all.byUser) < maxMeters {
		all.byUser[as.User] = m
	}
	m.forgetLocked(as.Password)
	if len(m.passwords) == maxPasswords {
		m.forgetLocked(m.passwords[0])
	}
	m.passwords = append(m.passwords, as.Password)
	m.sessions++
	return m
}

func (all *meters) leave(m *meter) {
	if m == &all.own {
		return
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	m.sessions--
}

func (all *meters) list() []*meter {
	all.mu.Lock()
	defer all.mu.Unlock()
	return append(slices.Collect(maps.Values(all.byUser)), &all.own)
}

// loginOf returns the login with which m is reported. ok is false if there is no valid one.
func (all *meters) loginOf(m *meter) (as upstream.Login, ok bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if len(m.passwords) == 0 {
		return upstream.Login{}, m == &all.own
	}
	return upstream.Login{User: m.user, Password: m.passwords[len(m.passwords)-1]}, true
}

// forgetPassword is called when a controller has rejected a login. To try it again would look like a client whose logins keep failing.
func (all *meters) forgetPassword(m *meter, rejected upstream.Login) {
	all.mu.Lock()
	defer all.mu.Unlock()
	m.forgetLocked(rejected.Password)
}

// removeIfUnused forgets the meter of a user that has no session, and no commands since the counts were taken. It reports whether it has.
func (all *meters) removeIfUnused(m *meter) bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	isUnused := m != &all.own && m.sessions == 0 && m.commands.Load() == 0
	if isUnused {
		delete(all.byUser, m.user)
	}
	return isUnused
}

// tally is what a session has counted and not yet added to its meter, which other sessions share.
type tally struct {
	meter                        *meter
	commands, keys, hits, cached uint64
}

// countRead counts the keys of a command that goes to a controller, if it reads any.
func (t *tally) countRead(c *command) {
	switch {
	case c.op.isList:
		t.keys += uint64(protocol.CountKeys(c.request))
	case c.ReadsItem():
		t.keys++
	}
}

// countResponse is called for each part of a controller's response that its client is to get.
func (t *tally) countResponse(c *command, part []byte) {
	if c.IsHit(part) {
		t.hits++
	} else if c.Writes && c.LacksMemory(part) { // no repetition helps, so the proxy takes it for a result
		t.meter.failed.Add(1)
	}
}

// countCached counts a key that the cache has answered.
func (t *tally) countCached(isHit bool) {
	t.keys++
	t.cached++
	if isHit {
		t.hits++
	}
}

// flush adds t to its meter. All commands that it has counted must be answered.
func (t *tally) flush() {
	add := func(to *atomic.Uint64, count uint64) {
		if count > 0 {
			to.Add(count)
		}
	}
	m := t.meter
	add(&m.commands, t.commands)
	add(&m.hits, t.hits)
	add(&m.misses, t.keys-min(t.hits, t.keys))
	add(&m.cached, t.cached)
	*t = tally{meter: m}
}
