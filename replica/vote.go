package replica

import (
	"bytes"
	"context"
	"errors"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
)

// ValueID names one value of a key. It has no text, as the index lacks that while the value is missing.
type ValueID struct {
	Hash   attune.KeyHash
	Stored attune.Version
}

// Vote is what a replica knows of a value that it or a peer is missing. Package repair decides from the votes of all
// members whether the value is lost.
type Vote uint8

// The votes. Their numbers are sent to peers.
const (
	VoteUnknown    Vote = iota // the backend has failed, or has not been checked yet
	VoteHas                    // the backend or its queue has the value
	VoteByKey                  // only a read with the text of the key may find it, as in the hot cache
	VoteSuperseded             // the index names another value, or none
	VoteMissing                // the backend has not received the value, or was reset since
	VoteEvicted                // a cache server had the value, and has evicted it
	NumVotes
)

// Votes returns this replica's vote on each value. It probes an external backend, until ctx ends at most.
func (r *Replica) Votes(ctx context.Context, values []ValueID) []Vote {
	votes := make([]Vote, len(values))
	var unchecked []content
	var positions []int
	for i, id := range values {
		vote, rec := r.voteOfIndex(id)
		votes[i] = vote
		if rec != nil {
			unchecked, positions = append(unchecked, *rec), append(positions, i)
		}
	}
	for n, err := range r.probe(ctx, unchecked) {
		i := positions[n]
		vote, rec := r.voteOfIndex(values[i]) // the key may have been written or repaired meanwhile
		switch {
		case rec == nil:
			votes[i] = vote
		case err == nil:
			votes[i] = VoteHas
		case errors.Is(err, kvadapter.ErrNotFound):
			votes[i] = VoteEvicted
		}
	}
	if r.servers == nil || !r.auditor.losesOnlyByEviction(ctx) {
		for i := range votes {
			if votes[i] == VoteEvicted {
				votes[i] = VoteMissing
			}
		}
	}
	return votes
}

// voteOfIndex returns the vote as far as this process knows it, or else the record to probe for.
func (r *Replica) voteOfIndex(id ValueID) (Vote, *content) {
	s := r.Index.Segment(id.Hash)
	s.Lock()
	defer s.Unlock()
	e := r.Index.Lookup(s, id.Hash)
	if e == nil || !r.needsRecord(e) || s.StoredOf(e) != id.Stored {
		return VoteSuperseded, nil
	}
	it := s.Full(e)
	rec := &content{key: attune.Key{Hash: id.Hash}, stored: id.Stored, size: e.Size()}
	switch {
	case r.memory != nil && r.wants(e):
		return VoteMissing, nil
	case r.memory != nil, r.queue.Value(id.Hash, id.Stored) != nil:
		return VoteHas, nil
	case r.loadHot(&it, id.Hash):
		if hasHandle(e) {
			return VoteHas, nil
		}
		return VoteByKey, nil
	case r.Durable(): // a disk finds records by their hashes
		return VoteUnknown, rec
	case e.Record == recordEvicted:
		return VoteEvicted, nil
	case isLost(e):
		return VoteMissing, nil
	case !hasHandle(e), r.servers.Measured().Moving: // a probe does not reach the former server of a key
		return VoteUnknown, nil
	}
	rec.key.Text = bytes.Clone(r.keyOf(e))
	return VoteUnknown, rec
}

// losesOnlyByEviction reports whether the servers have evicted the records that they should have and lack. It reads
// their statistics anew, as a server may have restarted since the last poll.
func (a *auditor) losesOnlyByEviction(ctx context.Context) bool {
	r := a.r
	m, err := r.servers.Measure(ctx, 0)
	// A proxy reports no restarts, so its servers count as evicting only while their losses have set a bound.
	if err != nil || (m.Capacity == 0 && r.bound.bytes.Load() == 0) {
		return false
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	sinceThePoll := m.Resets > a.seen.resets || a.dropped.Load() || r.queue.Lost() > a.seen.queueLost
	return !sinceThePoll && !a.next.fault() && !a.current.fault()
}

// doubtEvictions ends an audit that follows a fault, which may be why any of the records is missing.
func (a *auditor) doubtEvictions() {
	a.mu.Lock()
	fault := a.current.fault()
	a.mu.Unlock()
	if !fault {
		return
	}
	a.r.Index.WalkAll(func(_ *index.Segment, e *index.Entry, _ uint32) {
		if e.Record == recordEvicted {
			e.Record = recordLost
		}
	})
}
