package reconcile

import (
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

const (
	// firstCells is the size of the first request of a round.
	firstCells = 32
	// asList is the number of cells that requests the list of a part's entries instead.
	asList = 0
)

// stage says how a round searches for the difference. Each round begins with comparingWhole, and leaves it once.
type stage int

const (
	// comparingWhole requests ever more cells of the whole index, one request at a time.
	comparingWhole stage = iota
	// decodedWhole means that those cells have given the whole difference.
	decodedWhole
	// comparingParts requests the index part by part, as the difference is too large for the cells of the whole.
	comparingParts
)

// search plans the requests for cells and lists of one round.
type search struct {
	stage stage
	cells int // how many cells the next request asks for: of the whole index or of a part, by the stage

	// These are zero unless the stage is comparingParts.
	parts int
	next  int    // the first part that has not been requested
	again []redo // parts whose cells did not decode
}

// redo is a part that must be requested again with more cells.
type redo struct{ part, cells int }

func newSearch() search { return search{stage: comparingWhole, cells: firstCells} }

// wholeRequest returns the next request of the stage comparingWhole.
func (s *search) wholeRequest() request {
	return request{kind: wire.FrameCells, cells: s.cells, flags: withVector}
}

// growWhole plans a request for more cells of the whole index, after those received did not decode. least is a lower
// bound of the number of keys that differ. It reports false if more cells would not help.
func (s *search) growWhole(received int, least int64) bool {
	hasMore := received == s.cells && received < state.SketchCells
	if !hasMore || least >= state.SketchCells*2/3 {
		return false
	}
	s.cells = 4 * received
	for int64(s.cells) < 2*least {
		s.cells *= 2
	}
	s.cells = min(s.cells, state.SketchCells)
	return true
}

// becomeDecoded ends the search, because the cells of the whole index have decoded.
func (s *search) becomeDecoded() { *s = search{stage: decodedWhole} }

// becomeParts goes on part by part. cells is the size of the first request, or asList.
func (s *search) becomeParts(parts, cells int) {
	*s = search{stage: comparingParts, parts: parts, cells: cells}
}

// hasParts reports whether a part is still to be requested.
func (s *search) hasParts() bool { return len(s.again) > 0 || s.next < s.parts }

// nextPart takes the next request for a part. There must be one.
func (s *search) nextPart() request {
	q := request{kind: wire.FrameCells, parts: s.parts, count: 1}
	if len(s.again) > 0 {
		q.first, q.cells = s.again[0].part, max(s.again[0].cells, s.cells)
		s.again = s.again[1:]
		return q
	}
	q.first, q.cells = s.next, s.cells
	s.next++
	return q
}

// partDecoded adapts the next requests to the size of a part's difference, as the other parts probably differ about as much.
func (s *search) partDecoded(differing int) {
	if s.cells != asList {
		s.cells = max(cellsFor(differing), s.cells*3/4)
	}
}

// repeatPart plans another request for a part, because the cells received did not decode.
func (s *search) repeatPart(part, received int) {
	s.again = append(s.again, redo{part, min(4*received, maxCells)})
}

// cellsFor is how many cells nearly always suffice for the given number of items.
func cellsFor(items int) int { return min(items+items*3/4+firstCells/2, maxCells) }
