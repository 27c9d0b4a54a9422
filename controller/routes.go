package controller

import (
	"iter"
	"slices"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/replica"
)

// routes is the routing table for commands. It is replaced, never modified.
type routes struct {
	hasher  *replica.Replica // all have the same hash
	plan    *placement.Map   // nil only before clients are served
	local   []*shard         // by number, from 1; nil: clients do not use a replica here
	holders [][]uint64       // of shard i+1: the controllers that may have a replica, the best first
	limits  bool             // a keyspace has some: see session.enforce
}

func (r *routes) setPlan(m *placement.Map) {
	r.plan, r.holders = m, holdersOf(m)
	r.limits = slices.ContainsFunc(m.Spaces, func(s placement.Space) bool {
		return s.TTL != 0 || s.MaxTTL != 0 || s.MaxItemSize != 0 || s.ReadOnly != ""
	})
}

func holdersOf(m *placement.Map) [][]uint64 {
	holders := make([][]uint64, len(m.Shards))
	for i := range m.Shards {
		for _, s := range m.Shards[i].All() {
			if !slices.Contains(holders[i], s.ID) {
				holders[i] = append(holders[i], s.ID)
			}
		}
	}
	return holders
}

// here returns the local replica of a shard, or nil. It accepts any number that a peer may send.
func (r *routes) here(number int) *shard {
	if number < 0 || number >= len(r.local) {
		return nil
	}
	return r.local[number]
}

// serving returns the local replicas.
func (r *routes) serving() iter.Seq[*shard] {
	return func(yield func(*shard) bool) {
		for _, sh := range r.local {
			if sh != nil && !yield(sh) {
				return
			}
		}
	}
}

// number returns the number of the shard of key, 0 without a map, and sets the hash of the key if it
// has none.
func (r *routes) number(key *attune.Key) int {
	if r.plan == nil {
		return 0
	}
	return r.numberIn(r.plan.Spaces.Of(key.Text), key)
}

// numberIn is number within a keyspace. Keys with the same text in braces are in the same shard,
// unless the cluster has no tags.
func (r *routes) numberIn(s *placement.Space, key *attune.Key) int {
	if key.Hash == (attune.KeyHash{}) {
		key.Hash = r.hasher.Hash(key.Text)
	}
	h := key.Hash
	if tag := tagOf(key.Text); tag != nil && !r.plan.NoTags {
		h = r.hasher.Hash(tag)
	}
	// The highest bits choose a part of the replica.
	return int(h[0]>>24&(1<<32-1)*uint64(s.Shards)>>32) + s.First
}

// tagOf returns the text between the first brace and the next closing one, nil if there is none.
func tagOf(key []byte) []byte {
	for i, c := range key {
		if c != '{' {
			continue
		}
		for n, c := range key[i+1:] {
			if c == '}' && n > 0 {
				return key[i+1:][:n]
			} else if c == '}' {
				return nil
			}
		}
		return nil
	}
	return nil
}

// migrated reports whether a key of ops has left sh. A controller that was partitioned until the
// cluster replaced it may still route the key there.
func (r *routes) migrated(sh *shard, ops []attune.Op) bool {
	return r.plan.Version > 1 && r.plan.Migration == nil && slices.ContainsFunc(ops, func(op attune.Op) bool {
		return op.Verb != attune.Flush && r.number(&op.Key) != sh.number
	})
}
