package placement

import (
	"iter"
	"slices"

	"github.com/attunekv/attune/consistency/keyspace"
)

// A keyspace whose items do not fit twice gets its new shards in pieces. Each piece is a Migration with its own cutover. Between
// two pieces the keyspace has two Spaces, the new one first, and the Map is like any other.

// Slots is the number of parts into which a hash divides the keys. A piece is a run of slots, and they move in ascending order.
const Slots = 256

// largestPiece is the number of slots in all pieces but the first few.
const largestPiece = Slots / 32

// Pieces is the state of a change that is made in pieces.
type Pieces struct {
	ID uint64 `json:"id"` // the Map.Epoch in which the change began
	// Failure is why the last piece has failed, or empty. The new shards may have outdated copies of its keys then.
	Failure string `json:"failure,omitempty"`
}

// Piece is the slots from From up to, but not including, To.
type Piece struct{ From, To int }

// allPieces are the pieces of a change, in order. The first ones are small: they must fit beside a full cache, while later ones
// have the room that their predecessors have freed.
var allPieces = func() (all []Piece) {
	for from := 0; from < Slots; from = all[len(all)-1].To {
		size := min(1+from/4, largestPiece, Slots-from)
		all = append(all, Piece{from, from + size})
	}
	return all
}()

// AllPieces returns the pieces of a change, in order.
func AllPieces() iter.Seq[Piece] { return slices.Values(allPieces) }

// slotOf returns the slot of a key. Stored maps depend on the formula, so it must stay.
func slotOf(key []byte, noTags bool) int {
	if tag := keyspace.Tag(key); tag != nil && !noTags { // these keys must stay in one shard
		key = tag
	}
	h := uint64(14695981039346656037) // FNV-1a
	for _, c := range key {
		h = (h ^ uint64(c)) * 1099511628211
	}
	// The mixing spreads similar keys, and keeps the slot independent of the hashes by which clients choose a server.
	h = (h ^ h>>32) * 0x9e3779b97f4a7c15
	return int(h >> 56)
}

// hasSlotOf reports whether a key is in a slot that s has. The empty key, by which callers ask for the keyspace "", moves last.
func (s *Space) hasSlotOf(key []byte) bool {
	return s.Moved == 0 || (len(key) > 0 && slotOf(key, s.NoTags) < s.Moved)
}

// Partial returns the Space that has only some slots, or nil.
func (all Spaces) Partial() *Space {
	if i := slices.IndexFunc(all, func(s Space) bool { return s.Moved > 0 }); i >= 0 {
		return &all[i]
	}
	return nil
}

// Newest returns the Space that has the keys with a prefix, or is getting them in pieces.
func (all Spaces) Newest(prefix string) *Space {
	return &all[slices.IndexFunc(all, func(s Space) bool { return s.covers([]byte(prefix)) })]
}

// Oldest returns the Space that has the keys with a prefix, or is giving them up in pieces.
func (all Spaces) Oldest(prefix string) *Space {
	return &all[slices.IndexFunc(all, func(s Space) bool { return s.Moved == 0 && s.covers([]byte(prefix)) })]
}

// Distinct returns one Space for each keyspace. Until its last piece has moved, that is its former one.
func (all Spaces) Distinct() Spaces {
	return slices.DeleteFunc(slices.Clone(all), func(s Space) bool { return s.Moved > 0 })
}

// Completed returns the Spaces that follow when all pieces have moved.
func (all Spaces) Completed() Spaces {
	all = slices.Clone(all)
	if i := slices.IndexFunc(all, func(s Space) bool { return s.Moved > 0 }); i >= 0 {
		all[i].Moved, all[i].NoTags = 0, false
		all = slices.Delete(all, i+1, i+2)
	}
	return all
}

// NumbersOf returns the numbers of all shards of the keyspace with a prefix, the new and the former ones.
func (all Spaces) NumbersOf(prefix string) []int {
	return slices.DeleteFunc(slices.Clone(all), func(s Space) bool { return s.Prefix != prefix }).Numbers()
}

// PlaceForPieces places the new shards of the migration that [Map.Change] has just begun again, as if their source were gone. Otherwise a
// controller without a replica of the source would get more of them than fit.
func (m *Map) PlaceForPieces(cs []Controller) {
	from, to := m.Changing()
	founded := m.Shards[to.First-1].Founded
	clear(m.Shards[to.First-1:])
	p := bootstrapPlanner(m, cs, founded)
	for _, c := range cs {
		p.held[c.Name] -= m.HeldOf(from, c.Name)
	}
	p.bootstrapFrom(to.First - 1)
}

// InPieces makes the migration that [Map.Change] has just begun move only the first piece. The migration must give an existing keyspace
// new shards.
func (m *Map) InPieces() {
	mig := m.Migration
	at := slices.IndexFunc(m.Spaces, func(s Space) bool { return s.Prefix == mig.Prefix })
	from, to := m.Spaces[at], mig.Spaces[at]
	to.Moved, to.NoTags = allPieces[0].To, m.NoTags
	// Both have one share of the memory. And a flush must reach both or neither, as the copier follows only the flushes of the source.
	from.Memory, from.FlushAll = to.Memory, to.FlushAll
	mig.Spaces = slices.Replace(mig.Spaces, at, at+1, to, from)
	m.format, m.Pieces = secondFormat, &Pieces{ID: mig.ID}
}

// NextPiece returns the Map that begins to migrate the next piece, or the last one again if that has failed. m must have Pieces, and
// no Migration.
func (m *Map) NextPiece(cs []Controller) *Map {
	next, spaces := m.clone(), slices.Clone(m.Spaces)
	next.Epoch++
	to := spaces.Partial()
	to.Moved = pieceWith(to.Moved).To
	next.Migration = &Migration{ID: next.Epoch, Prefix: to.Prefix, Spaces: spaces, Members: idsOf(cs)}
	if to.Moved == Slots {
		next.Migration.Spaces = spaces.Completed()
	}
	return next
}

// pieceWith returns the piece that contains a slot.
func pieceWith(slot int) Piece {
	return allPieces[slices.IndexFunc(allPieces, func(p Piece) bool { return slot < p.To })]
}

// Moved returns how many slots clients find in the new shards of a change in pieces, or 0 if there is none.
func (m *Map) Moved() int {
	if to := m.Spaces.Partial(); to != nil {
		return to.Moved
	}
	return 0
}

// LastPiece returns the piece that has moved last, or the first one if none has. m must have Pieces.
func (m *Map) LastPiece() Piece { return pieceWith(m.Moved() - 1) }

// CurrentPiece returns the piece that moves now, or next. m must have Pieces.
func (m *Map) CurrentPiece() Piece { return pieceWith(m.Moved()) }

// Changing returns the Spaces between which keys are migrating, in one step or in pieces. Both are nil if no keys are.
func (m *Map) Changing() (from, to *Space) {
	if mig := m.Migration; mig != nil {
		return m.Spaces.Oldest(mig.Prefix), mig.Spaces.Newest(mig.Prefix)
	}
	if to := m.Spaces.Partial(); to != nil {
		return m.Spaces.Oldest(to.Prefix), to
	}
	return nil, nil
}
