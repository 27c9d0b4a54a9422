package cluster

import (
	"sync"
	"time"
)

// Two clusters are never merged. If they keep meeting, one has an address of the other to join, or searches for one of
// its controllers, and clients probably use both. That one merely has a former address of the other is no meeting.

const (
	// strangerFor is how long a meeting counts. It is repeated within searchEvery while its cause lasts.
	strangerFor = 3 * searchEvery
	// A cluster that reaches this address within soughtWithin of a start was searching for it before.
	soughtWithin = 2 * searchEvery
)

// stranger is the last controller of another cluster that gossip has met.
type stranger struct {
	mu           sync.Mutex // guards the rest
	name, gossip string
	met          time.Time
	founded      bool // this process has bootstrapped its cluster by itself
	rightful     bool // this controller should have joined the stranger's cluster instead
}

func (s *stranger) noteFounded() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.founded = true
}

func (s *stranger) noteMeeting(name, gossip string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.name, s.gossip, s.met = name, gossip, time.Now()
}

// mismatch is a controller that is meant to be a peer, but has another kind. Usually its operator has changed a setting
// on which all must agree, and would lose the items by restarting the others, too.
type mismatch struct {
	name, kind string
	undecided  bool
	expired    bool // the reason is its release instead
	met        time.Time
}

// doubt is a knock for the name and the address of this controller that has not meant it. Only the operator knows whether
// this is a stranger, or a member whose Join was edited. A doubt delays no bootstrap, or strangers could block that.
type doubt struct {
	text string
	met  time.Time
}
