package sharding

import (
	"math"
	"slices"

	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/room"
)

// During a change in pieces, the former and the new shards divide the one share of their keyspace by the slots that they have. One
// piece counts for both. The source knows best which items are in use, so the new shards are favored, and the source evicts.

// emptyIndex is about what a replica without items counts against the memory limit, in bytes.
const emptyIndex = 96 << 10

// indexSlack returns about how many bytes the index of a replica with so many items takes besides their entries.
func indexSlack(items float64) float64 {
	return emptyIndex + min(items*float64(index.Overhead), float64(index.Slack)*3/4)
}

// The indexes of nearly empty shards take memory that no piece frees: those of the target at first, and those of the source in the end.
// No item is to be evicted for that, so they may exceed the share of the keyspace, by up to 1/mostAdvanced.
const mostAdvanced = 16

// advanceFor returns those bytes for the local replicas of one side. They include a slot of the share, as nothing frees room for the first piece.
func advanceFor(side replicaSet, share float64) float64 {
	slack := side.sum(func(r *replica.Replica) int64 {
		return min(r.Index.Memory()-int64(r.Len())*index.Overhead, index.Slack)
	})
	return min(float64(slack)+share/placement.Slots, share/mostAdvanced)
}

// pieceInBoth returns the piece for which the source and the target both have room. m has Pieces.
func pieceInBoth(m *placement.Map) placement.Piece {
	if makesRoom(m) {
		return m.CurrentPiece()
	}
	return m.LastPiece() // it stays in the source until the first step of the next one
}

// fractionsAt returns the fractions of all keys that the source and the target have while a piece is in both.
func fractionsAt(p placement.Piece) (source, target float64) {
	return 1 - float64(p.From)/placement.Slots, float64(p.To) / placement.Slots
}

// dividesWithSource reports whether space is the target of a change in pieces, and has no share of a resource for itself. It has one
// on a disk, which may exceed its size during a migration.
func dividesWithSource(of resource, m *placement.Map, space *placement.Space) bool {
	from, to := m.Changing()
	if m.Pieces == nil || space.First != to.First {
		return false
	}
	return of.kind == room.Memory || (of.kind == room.Servers && from.Backend == to.Backend)
}

// joinPieces returns the local shards of the source and of the target as one user of a resource. mgr.mu is held.
func (mgr *Manager) joinPieces(of resource, m *placement.Map, source, target room.Keyspace) room.Keyspace {
	from, to := m.Changing()
	inSource, inTarget := fractionsAt(pieceInBoth(m))
	sourceWeight, targetWeight := inSource/float64(from.ShardCount()), inTarget/float64(to.ShardCount())
	share := max(shareOf(source), shareOf(target))
	unit := share / (sourceWeight*float64(len(source.Shards)) + targetWeight*float64(len(target.Shards)))
	for i := range source.Shards {
		source.Shards[i].Share = unit * sourceWeight
	}
	for i := range target.Shards {
		target.Shards[i].Share, target.Shards[i].Favored = unit*targetWeight, true
	}
	both := room.Keyspace{Shards: slices.Concat(source.Shards, target.Shards), MaxItem: max(source.MaxItem, target.MaxItem)}
	if of.kind == room.Memory {
		_, emptying := mgr.openOf(from)
		_, filling := mgr.openOf(to)
		atFirst := source.Overhead - advanceFor(filling, share)
		inTheEnd := target.Overhead - advanceFor(emptying, share)
		both.Overhead = inSource*atFirst + inTarget*inTheEnd
	}
	return both
}

func shareOf(k room.Keyspace) (sum float64) {
	for _, s := range k.Shards {
		sum += s.Share
	}
	return sum
}

// sizes are the bytes that a source and its copies each take with all keys.
type sizes struct{ source, copies float64 }

// during returns the bytes that both take together while a piece is in both.
func (s sizes) during(p placement.Piece) float64 {
	inSource, inTarget := fractionsAt(p)
	return inSource*s.source + inTarget*s.copies
}

// peak returns the most bytes that both take together during any piece.
func (s sizes) peak() (peak float64) {
	for p := range placement.AllPieces() {
		peak = max(peak, s.during(p))
	}
	return peak
}

// keptWithin returns the fraction of the items with which every piece fits into some bytes. fixed is the part of s that no eviction frees.
func (s sizes) keptWithin(bytes float64, fixed sizes) float64 {
	kept := math.Inf(1)
	for p := range placement.AllPieces() {
		kept = min(kept, max(bytes-fixed.during(p), 0)/max(s.during(p)-fixed.during(p), 1))
	}
	return kept
}
