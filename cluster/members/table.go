package members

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

// Table is the member table, by name. A controller that restarts with the same name and
// another id replaces its previous instance. Its methods may be called concurrently.
type Table struct {
	self   Self
	wakeup chan struct{} // capacity 1: see [Table.Changes]
	failed chan struct{} // capacity 1: see [Table.Failures]
	lost   chan struct{} // capacity 1: see [Table.Losses]

	mu       sync.Mutex
	byName   map[string]*record // without this controller
	byID     map[uint64]*record
	unlisted map[uint64]Endpoint // peers that are known only from their HELLO, by id
	formers  []former            // the oldest first
	version  chan struct{}       // closed and replaced on every change
}

// AliveSince returns when the member with an id was last found alive again.
func (t *Table) AliveSince(id uint64) (at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.byID[id]; r != nil {
		at = r.aliveSince
	}
	return at
}

// NewTable returns a table without peers.
func NewTable(self Self) *Table {
	return &Table{
		self: self, wakeup: make(chan struct{}, 1), failed: make(chan struct{}, 1), lost: make(chan struct{}, 1), version: make(chan struct{}),
		byName: make(map[string]*record), byID: make(map[uint64]*record), unlisted: make(map[uint64]Endpoint),
	}
}

// Changed wakes all goroutines that wait for a change.
func (t *Table) Changed() {
	t.mu.Lock()
	t.changedLocked()
	t.mu.Unlock()
}

func (t *Table) changedLocked() {
	close(t.version)
	t.version = make(chan struct{})
	sleep.Wake(t.wakeup)
}

// NextChange returns a channel that is closed at the next change.
func (t *Table) NextChange() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.version
}

// Changes signals to one goroutine that the table has changed.
func (t *Table) Changes() <-chan struct{} { return t.wakeup }

// Failures signals to one goroutine that a member has died or left.
func (t *Table) Failures() <-chan struct{} { return t.failed }

// Losses signals to one goroutine that a member has died or left, or that a connection to it broke.
func (t *Table) Losses() <-chan struct{} { return t.lost }

// All returns this controller and its peers, sorted by name.
func (t *Table) All() []Member {
	t.mu.Lock()
	all := make([]Member, 0, len(t.byName)+1)
	for _, r := range t.byName {
		all = append(all, t.memberLocked(r))
	}
	t.mu.Unlock()
	all = append(all, t.self.Member())
	slices.SortFunc(all, func(a, b Member) int { return cmp.Compare(a.Name, b.Name) })
	return all
}

// Find returns the controller with an id, dead or alive.
func (t *Table) Find(id uint64) (Member, bool) {
	if id == t.self.ID {
		return t.self.Member(), true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.byID[id]; r != nil {
		return t.memberLocked(r), true
	}
	return Member{}, false
}

// Condition returns the condition of a peer; it is zero for an unknown one.
func (t *Table) Condition(id uint64) Condition {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.byID[id]
	if r == nil {
		return Condition{}
	}
	alive := t.isAlive(r)
	return Condition{alive, alive && r.Ready, r.Zone}
}

// HasPeers reports whether the table has a peer, dead or alive.
func (t *Table) HasPeers() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.byID) > 0
}

// isAlive reports whether a member is alive by gossip, and not in a foreign cluster.
func (t *Table) isAlive(r *record) bool { return r.alive && !Foreign(r.Cluster, t.self.Cluster()) }

func (t *Table) memberLocked(r *record) Member {
	out := r.member(r.name, r.reached, t.isAlive(r), false)
	out.Gossip, out.Left = r.gossip, r.left()
	out.Stopped = out.Left && r.keepsData
	out.ForGood = out.Left && r.forGood
	out.Unheard = out.Left && !r.heard
	out.Died = r.diedAt
	return out
}
