package memcached

import (
	"fmt"
	"slices"

	"github.com/attunekv/attune/kvadapter/internal/fleet"
)

// memcachedReading is the result of one measurement of a server. It is immutable.
type memcachedReading struct {
	stats fleet.Figures
	slabs slabSettings
	// classes is the highest number of slab classes that were in use. The current number would make the capacity flap.
	classes int64
	// reserved is the bytes of the pages that -e or -L has given to classes that never had an item. These never move.
	reserved int64
	used     int64 // bytes of the items, in chunks and in extstore
	// resident is the bytes of the chunks that must stay in memory, where the Cost of the records does not show them.
	// With extstore they are those of small items and of headers; with -o slab_sizes they are all. Otherwise it is 0.
	resident   int64
	sparePage  bool // a page is free, or a class could give one up
	movesPages bool // the operator lets memcached move pages between classes
	evicts     bool // it is known to run without -M
}

// newReading interprets the responses to `stats settings`, `stats` and `stats slabs`.
func newReading(settings, stats, slabs fleet.Figures) *memcachedReading {
	r := &memcachedReading{
		stats: stats, slabs: parseSlabSettings(settings), classes: min(slabs.Number("active_slabs"), slabClasses),
		movesPages: settings.Number("slab_automove") > 0 && settings["slab_reassign"] != "no", evicts: settings["evictions"] == "on",
	}
	var chunks, smallChunks int64
	expected, ownSizes := r.slabs.chunks(), false
	for class := 1; class <= slabClasses; class++ {
		size, n := ofClass(slabs, class, "chunk_size"), ofClass(slabs, class, "used_chunks")
		if size == 0 {
			continue
		}
		if n == 0 && ofClass(slabs, class, "cmd_set") == 0 {
			r.reserved += slabPage
			r.classes--
		}
		chunks += n * size
		if size < settings.Number("ext_item_size") {
			smallChunks += n * size
		}
		ownSizes = ownSizes || !slices.Contains(expected, int(size)) // `stats settings` lacks slab_sizes
	}
	r.used = max(chunks, stats.Number("bytes")) + stats.Number("extstore_bytes_used")
	switch {
	case r.hasExtstore():
		r.resident = smallChunks
	case ownSizes:
		r.used, r.resident = stats.Number("bytes"), chunks // whatever the sizes are, no Cost is below the bytes
	}
	pages, emptiest := surveyPages(slabs)
	r.sparePage = pages < stats.Number("limit_maxbytes")/slabPage || emptiest > 0
	return r
}

// ofClass returns a figure of one class from `stats slabs`.
func ofClass(f fleet.Figures, class int, name string) int64 {
	return f.Number(fmt.Sprint(class, ":", name))
}

func (r *memcachedReading) hasExtstore() bool { return r.stats["extstore_limit_maxbytes"] != "" }

// hasRoom is as in Measurement.
func (r *memcachedReading) hasRoom() bool {
	return r.used <= r.capacity()+slabPage && (r.sparePage || r.hasExtstore())
}

// capacity returns the Cost of the records that the server holds without evicting. Once the resident chunks are enough to
// judge by, it assumes that further items are like the present ones, and ends where these chunks would fill the memory.
func (r *memcachedReading) capacity() int64 {
	memory := r.memory()
	if r.resident <= memory/4 {
		return memory + r.disk()
	}
	return min(memory+r.disk(), int64(float64(r.used)*float64(memory)/float64(r.resident)))
}

// classHeadroom is the free memory, in bytes, that a slab class may keep before memcached gives a page of it to
// another class (MIN_PAGES_FOR_RECLAIM in slab_automove.c).
const classHeadroom = 5 * slabPage / 2

// usable returns the bytes of the pages that records can get. The reserved pages may exceed -m, but each class can use its own.
func (r *memcachedReading) usable() int64 {
	limit := r.stats.Number("limit_maxbytes")
	return max(limit-r.reserved, limit/8)
}

// headroom returns the usable bytes that are to stay free.
func (r *memcachedReading) headroom() int64 {
	return min(r.usable()/4, r.usable()/32+classHeadroom*max(r.classes, 2))
}

// memory returns the bytes of memory that records can take without evictions.
func (r *memcachedReading) memory() int64 { return r.usable() - r.headroom() }

// disk returns the bytes that extstore keeps without evicting a page. Some pages are being written or must be free,
// and the others have holes until they are compacted.
func (r *memcachedReading) disk() int64 {
	const spare = 3
	pages := r.stats.Number("extstore_pages_free") + r.stats.Number("extstore_pages_used")
	if pages <= spare {
		return 0
	}
	return r.stats.Number("extstore_limit_maxbytes") / pages * (pages - spare) * 2 / 3
}
