package cluster

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
)

// forgetAfter is how long a dead member is kept and searched for. memberlist drops
// it after 30 s, and a partition may last longer.
const forgetAfter = 24 * time.Hour

// Self describes this controller to its table. The functions must not call the table.
type Self struct {
	Name    string
	ID      uint64
	Cluster func() uint64 // returns the hash of its cluster, 0 for none
	Member  func() Member
}

// members is the member table, by name. A controller that restarts with the same name and
// another id replaces its previous instance.
type members struct {
	self   Self
	wakeup chan struct{} // capacity 1: see [members.changes]
	failed chan struct{} // capacity 1: see [members.failures]
	lost   chan struct{} // capacity 1: see [members.losses]

	mu       sync.Mutex
	byName   map[string]*record // without this controller
	byID     map[uint64]*record
	unlisted map[uint64]endpoint // peers that are known only from their HELLO, by id
	formers  []former            // the oldest first
	version  chan struct{}       // closed and replaced on every change
}

// aliveSince returns when the member with an id was last found alive again.
func (m *members) aliveSince(id uint64) (at time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r := m.byID[id]; r != nil {
		at = r.aliveSince
	}
	return at
}

// newMembers returns a table without peers.
func newMembers(self Self) *members {
	return &members{
		self: self, wakeup: make(chan struct{}, 1), failed: make(chan struct{}, 1), lost: make(chan struct{}, 1), version: make(chan struct{}),
		byName: make(map[string]*record), byID: make(map[uint64]*record), unlisted: make(map[uint64]endpoint),
	}
}

// changed wakes all goroutines that wait for a change.
func (m *members) changed() {
	m.mu.Lock()
	m.changedLocked()
	m.mu.Unlock()
}

func (m *members) changedLocked() {
	close(m.version)
	m.version = make(chan struct{})
	sleep.Wake(m.wakeup)
}

// nextChange returns a channel that is closed at the next change.
func (m *members) nextChange() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.version
}

// changes signals to one goroutine that the table has changed.
func (m *members) changes() <-chan struct{} { return m.wakeup }

// failures signals to one goroutine that a member has died or left.
func (m *members) failures() <-chan struct{} { return m.failed }

// losses signals to one goroutine that a member has died or left, or that a connection to it broke.
func (m *members) losses() <-chan struct{} { return m.lost }

// all returns this controller and its peers, sorted by name.
func (m *members) all() []Member {
	m.mu.Lock()
	all := make([]Member, 0, len(m.byName)+1)
	for _, r := range m.byName {
		all = append(all, m.memberLocked(r))
	}
	m.mu.Unlock()
	all = append(all, m.self.Member())
	slices.SortFunc(all, func(a, b Member) int { return cmp.Compare(a.Name, b.Name) })
	return all
}

// find returns the controller with an id, dead or alive.
func (m *members) find(id uint64) (Member, bool) {
	if id == m.self.ID {
		return m.self.Member(), true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if r := m.byID[id]; r != nil {
		return m.memberLocked(r), true
	}
	return Member{}, false
}

// condition returns the condition of a peer; it is zero for an unknown one.
func (m *members) condition(id uint64) Condition {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.byID[id]
	if r == nil {
		return Condition{}
	}
	alive := m.isAlive(r)
	return Condition{alive, alive && r.ready, r.zone}
}

// hasPeers reports whether the table has a peer, dead or alive.
func (m *members) hasPeers() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.byID) > 0
}

// isAlive reports whether a member is alive by gossip, and not in a foreign cluster.
func (m *members) isAlive(r *record) bool { return r.alive && !foreign(r.cluster, m.self.Cluster()) }

func (m *members) memberLocked(r *record) Member {
	out := r.member(r.name, r.reached, m.isAlive(r), false)
	out.Gossip, out.Left = r.gossip, r.left()
	out.Stopped = out.Left && r.keepsData
	out.ForGood = out.Left && r.forGood
	out.Unheard = out.Left && !r.heard
	out.Died = r.diedAt
	return out
}
