package sketch

import (
	"errors"
	"fmt"
)

// Sticky errors of [Decoder.Add].
var (
	// ErrInconsistent means that the cells do not describe two sets. The cells of one side were read while its set
	// changed, or in a different order, or were made with another secret, or were damaged. Begin again with fresh
	// cells.
	ErrInconsistent = errors.New("the cells are not all of one set at one moment")
	// ErrLimit means that the difference needs more cells than allowed. Transfer everything instead.
	ErrLimit = errors.New("the sets differ too much for their sketches")
)

// Decoder computes the difference of two sets from the cells of both. It decodes one difference only, and is not safe
// for concurrent use.
//
// For any input, its time and memory are bounded by the number of cells.
type Decoder struct {
	secret Secret
	limit  int

	// cells are the remote cells minus the local ones and the decoded items.
	cells []Cell
	// found holds the decoded items. Each emptied one cell, so there are never more of them than cells.
	found []found
	// candidates are the cells that may have one item left.
	candidates []int

	theirs, ours []Item
	done         bool
	err          error
}

// found is a decoded item, which only one side has. Its walk stands at the first of its cells that has not been added
// yet.
type found struct {
	one Cell // the item alone: its Count is 1 if it is theirs, -1 if ours
	walk
}

// NewDecoder returns a Decoder that gives up beyond limit cells. It keeps about 40 bytes per cell, and 80 bytes per
// decoded item.
func NewDecoder(secret Secret, limit int) *Decoder {
	return &Decoder{secret: secret, limit: min(limit, MaxCells)}
}

// Add takes the next cells of both sides, the same number of each, starting with cell 0. It reports whether decoding
// is complete: [Decoder.Theirs] and [Decoder.Ours] are then the difference. Each call visits all items decoded so
// far, so blocks should grow with the number of cells. Errors: [ErrInconsistent], [ErrLimit].
func (d *Decoder) Add(ours, theirs []Cell) (done bool, err error) {
	if d.done || d.err != nil {
		return d.done, d.err
	}
	d.done, d.err = d.add(ours, theirs)
	return d.done, d.err
}

func (d *Decoder) add(ours, theirs []Cell) (bool, error) {
	if len(ours) != len(theirs) {
		return false, fmt.Errorf("%d cells against %d: %w", len(theirs), len(ours), ErrInconsistent)
	}
	first := len(d.cells)
	if len(ours) > d.limit-first {
		return false, ErrLimit
	}
	for i := range theirs {
		c := theirs[i]
		c.subtract(&ours[i])
		d.cells = append(d.cells, c)
	}
	for i := range d.found {
		f := &d.found[i]
		for ; f.at < uint64(len(d.cells)); f.walk = f.next() {
			d.cells[f.at].subtract(&f.one)
		}
	}
	for i := first; i < len(d.cells); i++ {
		d.candidates = append(d.candidates, i)
		for len(d.candidates) > 0 {
			last := len(d.candidates) - 1
			at := d.candidates[last]
			d.candidates = d.candidates[:last]
			if err := d.peel(at); err != nil {
				return false, err
			}
		}
	}
	if len(d.cells) == 0 || d.cells[0] != (Cell{}) {
		return false, nil
	}
	// Cell 0 is empty, so all cells must be.
	for i := range d.cells {
		if d.cells[i] != (Cell{}) {
			return false, ErrInconsistent
		}
	}
	return true, nil
}

// peel decodes the item in cell i and removes it from all cells, if cell i holds exactly one item.
func (d *Decoder) peel(i int) error {
	one := d.cells[i]
	it := Item{one.Key, one.Mark}
	if (one.Count != 1 && one.Count != -1) || d.secret.sum(it) != one.Sum {
		return nil
	}
	// With valid input an emptied cell stays empty; otherwise two items can restore each
	// other for ever.
	if len(d.found) == len(d.cells) {
		return ErrInconsistent
	}
	f := found{one: one, walk: start(one.Sum)}
	for ; f.at < uint64(len(d.cells)); f.walk = f.next() {
		c := &d.cells[f.at]
		c.subtract(&one)
		if c.Count == 1 || c.Count == -1 {
			d.candidates = append(d.candidates, int(f.at))
		}
	}
	if d.cells[i] != (Cell{}) { // the item does not map to cell i
		return ErrInconsistent
	}
	d.found = append(d.found, f)
	if one.Count > 0 {
		d.theirs = append(d.theirs, it)
	} else {
		d.ours = append(d.ours, it)
	}
	return nil
}

func (c *Cell) subtract(o *Cell) {
	c.add(Item{o.Key, o.Mark}, o.Sum, -o.Count)
}

// Len returns the number of cells added, which is the number of the next one.
func (d *Decoder) Len() int { return len(d.cells) }

// Theirs returns the items only in their set, unordered. Before Add reports done it is
// partial, and may be wrong if the cells are.
func (d *Decoder) Theirs() []Item { return d.theirs }

// Ours returns the items only in our set, like [Decoder.Theirs].
func (d *Decoder) Ours() []Item { return d.ours }
