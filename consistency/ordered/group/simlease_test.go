package group_test

import (
	"slices"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/ordered/group"
)

const (
	simLease = 100 * time.Millisecond
	// maxDrift is just within the assumption that 100 ms of the holder are at most 120 ms of a grantor. chrony can cause 0.154.
	maxDrift = 0.16
	// moment is enough for a few messages.
	moment = 5 * time.Millisecond
)

func (n *simNode) leaseClock() time.Duration {
	return time.Hour + time.Duration(float64(n.s.now)*(1-n.drift)) - n.leaseLag
}

// covers reports whether a get of a key would be local now. It counts as such a get.
func (n *simNode) covers(key string) bool {
	l := n.core.Lease()
	if !l.On() || !l.Covers(n.key(key), l.Now(), new(attune.Session)) {
		return false
	}
	n.s.leased++
	return true
}

func (n *simNode) setLease(length time.Duration) {
	n.lease = length
	if n.core != nil {
		n.post(func() { n.core.SetLease(length) })
	}
}

// varyLeases gives the nodes drifting clocks, and keeps changing the setting of each, which is mostly on.
func (s *sim) varyLeases() {
	for _, n := range s.nodes {
		if s.now == 0 {
			n.drift = maxDrift * float64(s.rng.IntN(2))
		}
		if n.lease == 0 || s.rng.IntN(4) == 0 {
			n.setLease(simLease * []time.Duration{0, 1, 1, 1, 5, 5}[s.rng.IntN(6)])
		}
	}
	s.after(700*time.Millisecond, s.varyLeases)
}

// leaseSim is a group with data directories and leases, in which k has the value "old".
type leaseSim struct {
	*sim
	leader, holder, third *simNode
}

func newLeaseSim(t *testing.T, size int) leaseSim {
	cryptotest.SetGlobalRandom(t, 1)
	s := leaseSim{sim: newSimOf(t, 1, size, broken{})}
	for seed := uint64(2); slices.ContainsFunc(s.nodes, func(n *simNode) bool { return !n.durable }); seed++ {
		s.sim = newSimOf(t, seed, size, broken{})
	}
	for _, n := range s.nodes {
		n.setLease(simLease)
	}
	s.leader, s.holder = s.roles(t)
	for _, n := range s.nodes {
		if n != s.leader && n != s.holder {
			s.third = n
		}
	}
	s.ask(s.leader, simInput{verb: attune.Set, key: "k", value: "old"})
	return s
}

// request has n request a lease now.
func (s leaseSim) request(n *simNode) {
	n.post(n.core.RequestLease)
	s.run(s.now + moment)
}

// hold has n get a lease.
func (s leaseSim) hold(n *simNode) {
	s.t.Helper()
	s.request(n)
	if !n.covers("k") {
		s.t.Fatalf("%s has no lease: %s", n.name(), s.describe())
	}
}

// keepReading reads a key that no client writes on n, as long as its process lives.
func (s leaseSim) keepReading(n *simNode) {
	n.covers("unwritten")
	n.later(time.Millisecond, func() { s.keepReading(n) })
}

// until runs the group until a condition holds, and returns how long that took.
func (s leaseSim) until(holds func() bool) time.Duration {
	s.t.Helper()
	began := s.now
	for ; !holds(); s.run(s.now + 50*time.Microsecond) {
		if s.now-began > 10*time.Second {
			s.t.Fatal("the wait does not end: " + s.describe())
		}
	}
	return s.now - began
}

// write returns as soon as n has acknowledged an op, with the time that this took.
func (s leaseSim) write(n *simNode, op attune.Op) time.Duration {
	s.t.Helper()
	call := n.submit(group.Write, 0, op)
	took := s.until(func() bool { return call.Err != errPending })
	s.must(call.Err)
	return took
}

// overwrite is write for a set of k.
func (s leaseSim) overwrite(n *simNode) time.Duration {
	s.t.Helper()
	return s.write(n, n.op(attune.Set, "k", "new"))
}

// elect makes n the leader at once, as far as promises allow that.
func (s leaseSim) elect(n *simNode, voters ...*simNode) {
	s.t.Helper()
	for _, v := range voters {
		s.must(v.core.ForgetLeader())
	}
	n.post(func() { s.must(n.core.Campaign()) })
	s.until(n.leads)
}

// wantRound checks that a get of k on n is not local.
func (s leaseSim) wantRound(n *simNode) {
	s.t.Helper()
	if n.covers("k") {
		s.t.Errorf("%s would read k from its replica: %s", n.name(), s.describe())
	}
}

// deafenWhenLogged lets n log and acknowledge one more entry, but not learn that it is committed.
func (s leaseSim) deafenWhenLogged(n *simNode) {
	last := n.core.Status().Last
	s.tap = func(f *simFrame) bool { return f.to != n || n.core.Status().Last == last }
}

// deliver hands over frames that were captured.
func (s leaseSim) deliver(frames *[]simFrame) {
	s.t.Helper()
	if len(*frames) == 0 {
		s.t.Fatal("no frame was captured")
	}
	for _, f := range *frames {
		f.deliver()
	}
	s.run(s.now + moment)
}

func leaseFramesTo(n *simNode) func(*simFrame) bool {
	return func(f *simFrame) bool { return f.to == n && f.Kind == group.FrameLease }
}
