package cluster

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
)

// reason is why an address is contacted.
type reason byte

const (
	forMember   reason = iota // a member has or had the address
	forPool                   // a name in Join has it, among those of other machines
	forSeed                   // Join names its machine
	forOperator               // attune join names it
	forKnock                  // the controller there has knocked, and meant this one
	forSplit                  // its cluster has split off from that of the sender: see [discovery.isSplit]
	forRecall                 // a member may be restarting there; no exchange precedes this knock: see [discovery.recall]
)

// reasonFor returns the reason for contacting one of the addresses of a seed. A machine has at most one of each family.
func reasonFor(addr string, all []string) reason {
	isOtherMachine := func(other string) bool { return other != addr && (other[0] == '[') == (addr[0] == '[') }
	if slices.ContainsFunc(all, isOtherMachine) {
		return forPool
	}
	return forSeed
}

const (
	// searchEvery is the interval at which missing members are searched for. searchSoon is the
	// interval during bootstrap and right after a member failed.
	searchEvery  = 15 * time.Second
	searchSoon   = time.Second
	searchAllFor = 5 * time.Second
	// A failed member is searched for at intervals of 1/searchShare of the time since it failed. The interval is at
	// least searchFailed, or searchSoon if many members search. So a partition lasts little longer than the network
	// failure.
	searchShare  = 30
	searchFailed = 200 * time.Millisecond
	// searchGroup is the number of members that share the search: with more, each searches less often.
	searchGroup = 16
	// maxSearched is how many failed members are contacted at a time. One that responds knows
	// the other members.
	maxSearched = 3
	// maxContacts bounds the concurrent exchanges that knocks can cause.
	maxContacts = 1024

	// resolveTimeout is how long a search waits for the names of seeds. A slower lookup serves the next search.
	resolveTimeout = 2 * time.Second
)

// seeds is the state of the search for the controllers in Join.
type seeds struct {
	following atomic.Int32           // exchanges that are repeated, as they have revealed a cluster
	added     atomic.Pointer[string] // see [Cluster.AddedSeed]
	leadHere  atomic.Bool            // Join has at some time led to this controller, or to a pool, which may list it later

	mu             sync.Mutex
	resolved       bool                // Join was resolved at least once
	hasPeers       bool                // Join has a peer, or a name that does not resolve
	reasons        map[string]reason   // the addresses of Join at the last search
	reached        bool                // one of the seeds has responded
	contacting     map[contactKey]bool // exchanges in progress
	searchAllUntil time.Time           // live members are contacted too until then, after a name conflict or a move
	resolving      bool                // resolveConflict is running
	conflicts      int                 // number of name conflicts found
	conflict       string              // description of the last one
}

type contactKey struct {
	addr string
	why  reason
}

// addConflict records that two controllers have the same name.
func (s *seeds) addConflict(one, other *memberlist.Node) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conflicts++
	s.conflict = fmt.Sprintf("two controllers have the name %s, with gossip addresses %s and %s: give each its own --name; if one of them has stopped, retry in a few seconds", one.Name, one.Address(), other.Address())
}

// pending reports whether a seed has yet to be reached.
func (s *seeds) pending() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	unreached := s.hasPeers && !s.reached
	return !s.resolved || unreached || s.following.Load() > 0
}

// reasonAt returns the reason for contacting the address of a member, which may be a seed too.
func (s *seeds) reasonAt(addr string) reason {
	s.mu.Lock()
	defer s.mu.Unlock()
	return max(forMember, s.reasons[addr])
}

// leadNowhere reports whether Join is empty, or names only this controller.
func (s *seeds) leadNowhere() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.resolved && !s.hasPeers
}
