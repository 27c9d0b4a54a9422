package sim

import (
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune/test/simcache"
)

// noticeWithin is how long after the end of a fault controllers may still count a peer or a server as failed.
const noticeWithin = 10 * time.Second

// outage is a period in which a machine was down or cut off from some peer, or in which a server did not respond in time.
type outage struct {
	machine  *machine         // nil for the outage of a server
	server   *simcache.Server // nil for that of a machine
	from, to time.Time        // to is zero while it lasts
}

// matters reports whether the outage lasts at a time, or has ended less than noticeWithin before.
func (o outage) matters(at time.Time) bool {
	return !at.Before(o.from) && (o.to.IsZero() || at.Sub(o.to) < noticeWithin)
}

// outages are those of a run. The zero value is ready for concurrent use.
type outages struct {
	mu  sync.Mutex
	all []outage
}

func (o *outages) begin(of outage) {
	o.mu.Lock()
	defer o.mu.Unlock()
	of.from = time.Now()
	o.all = append(o.all, of)
}

func (o *outages) strike(machines ...*machine) {
	for _, m := range machines {
		o.begin(outage{machine: m})
	}
}

// end ends all outages.
func (o *outages) end() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for i := range o.all {
		if o.all[i].to.IsZero() {
			o.all[i].to = time.Now()
		}
	}
}

// recent reports whether a selected outage matters now.
func (o *outages) recent(selected func(outage) bool) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.ContainsFunc(o.all, func(x outage) bool { return x.matters(time.Now()) && selected(x) })
}

// lasting reports whether one of some machines, or any if none is given, has an outage that began at least 10 s ago.
func (o *outages) lasting(of ...*machine) bool {
	return o.recent(func(x outage) bool {
		selected := len(of) == 0 || slices.Contains(of, x.machine)
		return x.machine != nil && selected && time.Since(x.from) >= 10*time.Second
	})
}

// between reports whether one replica may be unable to get values from another.
func (o *outages) between(a, b *holder) bool {
	return o.recent(func(x outage) bool {
		return x.machine == a.machine || x.machine == b.machine || slices.Contains(b.servers, x.server)
	})
}

// ofMachineAt reports whether the outage of some machine matters at a time, and began at least so long before.
func (o *outages) ofMachineAt(at time.Time, least time.Duration) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.ContainsFunc(o.all, func(x outage) bool { return x.machine != nil && x.matters(at) && at.Sub(x.from) >= least })
}

// longestCalm returns the longest time without any outage, from since until now.
func (o *outages) longestCalm(since time.Time) (longest time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, x := range o.all { // in the order of their beginnings
		longest = max(longest, x.from.Sub(since))
		if x.to.IsZero() {
			return longest
		}
		if x.to.After(since) {
			since = x.to
		}
	}
	return max(longest, time.Since(since))
}
