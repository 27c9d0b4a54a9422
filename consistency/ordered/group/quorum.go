package group

import (
	"slices"
	"sync"
)

// With up to three voters the leader and one follower are a quorum, so a read index needs two messages,
// and not Raft. A message of the follower that was sent after the reads began names its term. If that is
// the leader's, neither of the two had voted for a later leader, so there was none. It proves nothing for
// other reads, which may have begun after it was sent.

// quorumState is what such a proof needs of a member. It must not be older than anything that the member has
// sent, or told a client.
type quorumState struct {
	term, commit uint64
	// partners are the voters with which it is a quorum that has the leader: for a leader that knows all
	// committed entries the other ones, for a follower the leader. The rest are 0.
	partners  [2]uint64
	leads     bool
	confirmer uint64 // the partner to ask; 0 if this replica does not serve
}

func (s *quorumState) confirm(peer, term uint64) (index uint64, ok bool) {
	if term != s.term || peer == 0 || !slices.Contains(s.partners[:], peer) {
		return 0, false
	}
	if s.leads {
		index = s.commit
	}
	return index, true
}

// Quorum is the standing of a member, for any goroutine.
type Quorum struct {
	mu    sync.Mutex
	state quorumState
}

// Confirmer returns the member to ask for the proof, 0 if there is none, and the term.
func (q *Quorum) Confirmer() (peer, term uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.state.confirmer, q.state.term
}

// Confirm reports whether this member is in a term, and a quorum with a peer of which one is the leader.
// If that is this one, it also returns its commit index.
func (q *Quorum) Confirm(peer, term uint64) (index uint64, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.state.confirm(peer, term)
}

func (q *Quorum) set(s quorumState) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.state = s
}
