package group

import (
	"slices"
	"sync"
)

// With up to three voters the leader and one follower are a quorum, so two messages confirm a read index without
// going through Raft. The follower sends its term after the reads began. If that equals the leader's term, neither of
// the two had voted for a later leader, so no later leader existed. The message proves nothing for other reads, which
// may have begun after it was sent.

// quorumState is the state of a member that this proof uses. It must not be older than any message that the member
// has sent to a peer or a client.
type quorumState struct {
	term  uint64
	index uint64 // on the leader, the read index
	// partners are the voters with which this member forms a quorum that includes the leader. On a leader that knows
	// all committed entries, they are the other voters. On a follower, the only partner is the leader. Unused
	// elements are 0.
	partners  [2]uint64
	leads     bool
	confirmer uint64 // the partner to ask; 0 if this replica does not serve
}

// confirm implements [Quorum.Confirm].
func (s *quorumState) confirm(peer, term uint64) (index uint64, ok bool) {
	if term != s.term || peer == 0 || !slices.Contains(s.partners[:], peer) {
		return 0, false
	}
	if s.leads {
		index = s.index
	}
	return index, true
}

// Quorum holds a copy of a member's quorumState that any goroutine may read.
type Quorum struct {
	mu    sync.Mutex
	state quorumState
}

// Confirmer returns the member to ask for the proof, or 0 if there is none, and this member's term.
func (q *Quorum) Confirmer() (peer, term uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.state.confirmer, q.state.term
}

// Confirm reports whether this member is in the given term, and forms a quorum with peer that includes the leader. If
// this member is the leader, index is the read index; otherwise it is 0.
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
