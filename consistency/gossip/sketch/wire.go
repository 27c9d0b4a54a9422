package sketch

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/attunekv/attune/internal/transport/wire"
)

// ErrCorrupt means that the input was not written by [AppendCells].
var ErrCorrupt = errors.New("damaged or foreign cells")

// MaxCellBytes is what one cell takes on the wire, at most.
const MaxCellBytes = 3*8 + binary.MaxVarintLen64

// AppendCells appends cells to b; the first of them is cell number from of a set. items is the Count of the set's
// cell 0, and only serves to shorten the encoding.
func AppendCells(b []byte, from int, items int64, cells []Cell) []byte {
	for i := range cells {
		c := &cells[i]
		b = binary.LittleEndian.AppendUint64(b, c.Key)
		b = binary.LittleEndian.AppendUint64(b, c.Mark)
		b = binary.LittleEndian.AppendUint64(b, c.Sum)
		// Sums of counts wrap around, so every count can occur.
		b = binary.AppendVarint(b, c.Count-expected(items, from+i))
	}
	return b
}

// ParseCells reads all of b as the cells that [AppendCells] wrote with the same from and items. len(b) bounds the
// number of cells. It panics unless 0 <= from <= [MaxCells]. Errors: [ErrCorrupt].
func ParseCells(b []byte, from int, items int64) ([]Cell, error) {
	if from < 0 || from > MaxCells {
		panic(fmt.Sprintf("sketch: cells from %d", from))
	}
	cells := make([]Cell, 0, len(b)/(3*8+1))
	for r := (wire.Reader{Rest: b}); len(r.Rest) > 0; {
		c := Cell{Key: r.U64(), Mark: r.U64(), Sum: r.U64(), Count: r.Varint() + expected(items, from+len(cells))}
		if r.Bad {
			return nil, ErrCorrupt
		}
		cells = append(cells, c)
	}
	return cells, nil
}
