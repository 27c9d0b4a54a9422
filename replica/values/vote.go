package values

import (
	"bytes"
	"context"
	"errors"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// ID names one value of a key. It has no text, as the index lacks that while the value is missing.
type ID struct {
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

func (st *common) Votes(ctx context.Context, values []ID) []Vote {
	votes := make([]Vote, len(values))
	if st.self.Replaying() {
		return votes
	}
	var unprobed []Content
	var positions []int
	for i, id := range values {
		vote, rec := st.voteOfIndex(id)
		votes[i] = vote
		if rec != nil {
			unprobed, positions = append(unprobed, *rec), append(positions, i)
		}
	}
	for n, err := range st.self.probe(ctx, unprobed) {
		i := positions[n]
		vote, rec := st.voteOfIndex(values[i]) // the key may have been written or repaired meanwhile
		switch {
		case rec == nil:
			votes[i] = vote
		case err == nil:
			votes[i] = VoteHas
		case errors.Is(err, kvadapter.ErrNotFound):
			votes[i] = VoteEvicted
		}
	}
	if !st.self.onlyEvicts(ctx) {
		for i := range votes {
			if votes[i] == VoteEvicted {
				votes[i] = VoteMissing
			}
		}
	}
	return votes
}

// voteOfIndex returns the vote as far as this process knows it, or else the record to probe for.
func (st *common) voteOfIndex(id ID) (Vote, *Content) {
	s := st.index.Segment(id.Hash)
	s.Lock()
	defer s.Unlock()
	e := st.index.Lookup(s, id.Hash)
	if e == nil || !st.self.needsRecord(e) || s.StoredOf(e) != id.Stored {
		return VoteSuperseded, nil
	}
	it := s.Full(e)
	switch {
	case st.queue.Value(id.Hash, id.Stored) != nil:
		return VoteHas, nil
	case st.Hot().Load(st.index, &it, id.Hash):
		if hasHandle(e) {
			return VoteHas, nil
		}
		return VoteByKey, nil
	}
	vote, probe := st.self.vote(e)
	if !probe {
		return vote, nil
	}
	return vote, &Content{Key: attune.Key{Text: bytes.Clone(st.Key(e)), Hash: id.Hash}, Stored: id.Stored, Size: e.Size()}
}
