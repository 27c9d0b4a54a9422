// Package reports keeps what proxies have reported to this controller, in memory of bounded size. Package describe combines that
// with the reports at other controllers. docs/design/admin.md has the reasons.
//
//	reports.go  the [Store]
//	metrics.go  its metrics, which name applications and no proxies
package reports

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/report/usage"
)

const (
	// recentReports is how many reports of a proxy make up its figures, and Recent how old they may be.
	recentReports = 3
	Recent        = recentReports * usage.Every
	// forgetAfter is how long a proxy is listed after its last report.
	forgetAfter = 10 * time.Minute
)

// ErrFull is returned by [Store.Add]. The proxy should try again later.
var ErrFull = fmt.Errorf("this controller has the reports of %d proxies already", status.MaxProxies)

// Store has the reports that one controller has received. The zero value is empty. Its methods may be called concurrently.
type Store struct {
	mu           sync.Mutex
	applications map[string]*application // each has at least one proxy
	proxies      int                     // of all applications
}

type application struct {
	proxies  map[status.ProxyID]*proxy
	total    usage.Counts // of all reports since this controller has known the application
	failedAt time.Time    // when a failed command was last reported
}

type proxy struct {
	state   status.ProxyState       // without its age
	reports [recentReports]received // the newest first
}

type received struct {
	at       time.Time
	interval status.Millis
	counts   usage.Counts
}

func (p *proxy) age(now time.Time) time.Duration { return now.Sub(p.reports[0].at) }

// Sender is what the controller knows of the stream on which a report has arrived.
type Sender struct {
	Application, User, Address string    // as in [status.ProxyID]
	Issued                     time.Time // as in [status.ProxyState]
}

// Add records a report that has just arrived. It fails with [ErrFull], and then records nothing.
func (s *Store) Add(from Sender, r *usage.Report, now time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	a, p, err := s.findLocked(status.ProxyID{Application: from.Application, User: from.User, Address: from.Address, Source: r.Source}, now)
	if err != nil {
		return err
	}
	p.state = status.ProxyState{Version: r.Version, Issued: from.Issued, Owed: r.Owed}
	copy(p.reports[1:], p.reports[:])
	p.reports[0] = received{now, status.Millis(r.Interval), r.Counts}
	a.total.Add(&r.Counts)
	if r.Failed > 0 {
		a.failedAt = now
	}
	return nil
}

// findLocked returns a proxy and its application, and adds them if they are new.
func (s *Store) findLocked(id status.ProxyID, now time.Time) (*application, *proxy, error) {
	a := s.applications[id.Application]
	if a == nil {
		a = &application{proxies: make(map[status.ProxyID]*proxy)}
	}
	if p := a.proxies[id]; p != nil {
		return a, p, nil
	}
	if s.proxies >= status.MaxProxies && !s.makeRoomLocked(a, now) {
		return nil, nil, ErrFull
	}
	if s.applications == nil {
		s.applications = make(map[string]*application)
	}
	p := new(proxy)
	a.proxies[id] = p
	s.applications[id.Application] = a
	s.proxies++
	return a, p, nil
}

// makeRoomLocked forgets a proxy for a new one of an application, and reports whether it has. It takes the proxy that has been silent
// for longest or, if all report, one of a much larger application. So a login that makes up proxies cannot keep the others out.
func (s *Store) makeRoomLocked(forNew *application, now time.Time) bool {
	var stalest, ofLargest status.ProxyID
	longest, most := time.Duration(0), 0
	for _, a := range s.applications {
		for id, p := range a.proxies {
			if p.age(now) > longest {
				stalest, longest = id, p.age(now)
			}
			if len(a.proxies) > most {
				ofLargest, most = id, len(a.proxies)
			}
		}
	}
	switch {
	case longest >= Recent:
		s.removeLocked(stalest)
	case most > len(forNew.proxies)+1:
		s.removeLocked(ofLargest)
	default:
		return false
	}
	return true
}

func (s *Store) removeLocked(id status.ProxyID) {
	a := s.applications[id.Application]
	delete(a.proxies, id)
	s.proxies--
	if len(a.proxies) == 0 {
		delete(s.applications, id.Application)
	}
}

// forgetLocked removes the proxies that have been silent for forgetAfter.
func (s *Store) forgetLocked(now time.Time) {
	for _, a := range s.applications {
		for id, p := range a.proxies {
			if p.age(now) >= forgetAfter {
				s.removeLocked(id)
			}
		}
	}
}

// Proxies returns all proxies, in no order.
func (s *Store) Proxies(now time.Time) (all []status.Reported) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetLocked(now)
	for _, a := range s.applications {
		for id, p := range a.proxies {
			all = append(all, p.describe(id, now))
		}
	}
	return all
}

func (p *proxy) describe(id status.ProxyID, now time.Time) status.Reported {
	row := status.Reported{ProxyID: id, ProxyState: p.state}
	row.Age = status.MillisOf(p.age(now))
	for i := range p.reports {
		if r := &p.reports[i]; now.Sub(r.at) < Recent {
			row.Recent.Add(&r.counts)
			row.Interval += r.interval
		}
	}
	return row
}

// Applications returns the sorted names of all applications.
func (s *Store) Applications(now time.Time) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetLocked(now)
	return slices.Sorted(maps.Keys(s.applications))
}

// Failing returns the sorted names of the applications that have a failed command in a recent report.
func (s *Store) Failing(now time.Time) (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, a := range s.applications {
		if now.Sub(a.failedAt) < Recent {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
