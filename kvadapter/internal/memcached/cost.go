package memcached

import (
	"slices"
	"strconv"

	"github.com/attunekv/attune/kvadapter/internal/base"
	"github.com/attunekv/attune/kvadapter/internal/fleet"
	"github.com/attunekv/attune/kvadapter/internal/header"
)

// These are from memcached.h, for 64-bit machines. Sizes are in bytes.
const (
	slabPage      = 1 << 20
	slabClasses   = 63
	slabAlignment = 8
	slabItemHead  = 48 // sizeof(item)
	slabChunkHead = 48 // sizeof(item_chunk)
	slabCAS       = 8
	slabFlags     = 4
)

// slabSettings is the settings of a memcached that decide how much memory an item takes.
type slabSettings struct {
	factor   float64 // growth_factor
	smallest int     // chunk_size
	largest  int     // slab_chunk_max
	cas      bool
}

var defaultSlabs = slabSettings{factor: 1.25, smallest: 48, largest: slabPage / 2, cas: true}

// parseSlabSettings reads `stats settings`. A setting that is absent or impossible keeps its default.
func parseSlabSettings(settings fleet.Figures) slabSettings {
	s := defaultSlabs
	if f, err := strconv.ParseFloat(settings["growth_factor"], 64); err == nil && f > 1 {
		s.factor = f
	}
	if n := settings.Number("chunk_size"); n > 0 && n < slabPage {
		s.smallest = int(n)
	}
	if n := settings.Number("slab_chunk_max"); n >= 1<<10 && n <= slabPage {
		s.largest = int(n)
	}
	s.cas = settings["cas_enabled"] != "no"
	return s
}

// chunks returns the chunk size of each slab class, as slabs_init in memcached's slabs.c does.
func (s slabSettings) chunks() (sizes []int) {
	for size := slabItemHead + s.smallest; len(sizes) < slabClasses-1 && float64(size) < float64(s.largest)/s.factor; {
		size = roundUp(size, slabAlignment)
		sizes = append(sizes, min(size, s.largest))
		size = int(float64(size) * s.factor)
	}
	return append(sizes, s.largest)
}

func roundUp(n, step int) int { return (n + step - 1) / step * step }

// cost returns the Cost of records, following do_item_alloc in memcached's items.c. A short key that is stored under
// its hash cannot be recognized by its length, so its item is up to 37 bytes larger than assumed.
func (s slabSettings) cost() base.Cost {
	sizes := s.chunks()
	shares := make([]int64, len(sizes)) // the end of a page is too short for a chunk, and its chunks share that loss
	for i, size := range sizes {
		shares[i] = int64(slabPage / (slabPage / size))
	}
	chunk := func(size int) int64 {
		class, _ := slices.BinarySearch(sizes, size)
		return shares[class]
	}
	fixed := slabItemHead + slabFlags + len("\x00")
	if s.cas {
		fixed += slabCAS
	}
	return func(key, value int) int64 {
		head, data := fixed+key, header.Size+value+len(lineEnd)
		if key > memcachedKeySize {
			head, data = fixed+memcachedHashedSize, data+4+key
		}
		if head+data <= s.largest {
			return chunk(head + data)
		}
		// The head has a chunk of its own, and the data is a chain whose last chunk is no larger than necessary.
		each := s.largest - slabChunkHead
		full := (data - 1) / each
		return chunk(head+slabChunkHead) + int64(full)*chunk(s.largest) + chunk(data-full*each+slabChunkHead)
	}
}

// highestCost returns the Cost on servers with these settings, of which there is at least one.
func highestCost(all []slabSettings) base.Cost {
	first := all[0].cost()
	if len(all) == 1 {
		return first
	}
	rest := highestCost(all[1:])
	return func(key, value int) int64 { return max(first(key, value), rest(key, value)) }
}
