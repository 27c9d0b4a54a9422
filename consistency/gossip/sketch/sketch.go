package sketch

import "fmt"

// Item is an element of a set: a key's hash and a mark of its state. Items are unique,
// but several may have the same key.
type Item struct{ Key, Mark uint64 }

// Cell is the sum of the items of a set that map to it. In an empty set, every cell is the zero Cell.
type Cell struct {
	Key, Mark, Sum uint64 // XOR of the items and of their checksums
	Count          int64  // the number of items; in cell 0, the size of the set
}

// add adds an item to c if n is 1, and removes it if n is -1.
func (c *Cell) add(it Item, sum uint64, n int64) {
	c.Key ^= it.Key
	c.Mark ^= it.Mark
	c.Sum ^= sum
	c.Count += n
}

// Sketch holds a range of consecutive cells of a set. It is not safe for concurrent use.
type Sketch struct {
	secret Secret
	from   uint64
	cells  []Cell
}

// New returns the cells from, from+1, ..., to-1 of the empty set, 32 bytes each. It
// panics unless 0 <= from <= to <= [MaxCells]: validate bounds received from a peer.
func New(secret Secret, from, to int) *Sketch {
	if from < 0 || from > to || to > MaxCells {
		panic(fmt.Sprintf("sketch: cells %d to %d", from, to))
	}
	return &Sketch{secret: secret, from: uint64(from), cells: make([]Cell, to-from)}
}

// Insert adds an item that the set does not have. Inserting an item twice, or removing an absent one, is not detected
// and makes the cells undecodable. To overwrite an item, remove the old one and insert the new one. The time of
// Insert grows with the logarithm of the number of the last cell.
func (s *Sketch) Insert(it Item) { s.add(it, 1) }

// Remove takes out an item that the set has. See [Sketch.Insert].
func (s *Sketch) Remove(it Item) { s.add(it, -1) }

func (s *Sketch) add(it Item, n int64) {
	sum := s.secret.sum(it)
	end := s.from + uint64(len(s.cells))
	for w := start(sum); w.at < end; w = w.next() {
		if w.at >= s.from {
			s.cells[w.at-s.from].add(it, sum, n)
		}
	}
}

// Cells returns the cells, starting with cell from. They alias the Sketch: do not modify
// them, and copy them to keep their current values.
func (s *Sketch) Cells() []Cell { return s.cells }
