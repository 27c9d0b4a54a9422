package sharding

import (
	"slices"

	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/room"
)

// During a change in pieces, the former and the new shards divide the one share of their keyspace by the slots that they have. One
// piece counts for both. Only the source knows which items are in use, so the new shards are favored, and the source evicts.

// Empty shards take memory that no piece has freed yet. So their indexes may exceed the share of the keyspace, by up to 1/mostAdvanced.
const mostAdvanced = 64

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

// joinPieces returns the local shards of the source and of the target as one user of a resource.
func joinPieces(of resource, m *placement.Map, source, target room.Keyspace) room.Keyspace {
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
		advanced := min(float64(index.Slack)*float64(len(target.Shards)), share/mostAdvanced)
		both.Overhead = inSource*(source.Overhead-advanced) + inTarget*target.Overhead
	}
	return both
}

func shareOf(k room.Keyspace) (sum float64) {
	for _, s := range k.Shards {
		sum += s.Share
	}
	return sum
}

// peakOfPieces returns the most bytes that a source and its copies take together, if these are their sizes with all keys.
func peakOfPieces(source, copies float64) (peak float64) {
	for _, p := range placement.AllPieces() {
		inSource, inTarget := fractionsAt(p)
		peak = max(peak, inSource*source+inTarget*copies)
	}
	return peak
}
