package simcache

import "fmt"

const pageSize = 1 << 20

// class is a slab class. Its pages count only with [Options.Pages].
type class struct {
	pages   int
	perPage int // chunks
	used    int // chunks
	sets    int
}

func (c *class) free() int { return c.pages*c.perPage - c.used }

// add takes a chunk, and a new page if none is free.
func (c *class) add() {
	if c.free() == 0 {
		c.pages++
	}
	c.used++
	c.sets++
}

func (c *cache) hasFreePage() bool {
	var pages int64
	for _, class := range c.classes {
		pages += int64(class.pages)
	}
	return (pages+1)*pageSize <= c.limit
}

// releasePage is `slabs reassign` to the pool of free pages. It refuses where memcached would evict.
func (c *cache) releasePage(number int64) string {
	class := &c.classes[number-1]
	if class.pages < 2 || class.free() < class.perPage {
		return "NOSPARE source class has no spare pages"
	}
	class.pages--
	return "OK"
}

// describeClasses calls stat for each line of `stats slabs`.
func (c *cache) describeClasses(stat func(name string, value any)) {
	active := 0
	for i, class := range c.classes {
		if class.pages == 0 {
			continue
		}
		active++
		if c.paged {
			prefix := fmt.Sprint(i+1, ":")
			stat(prefix+"chunk_size", chunks[i])
			stat(prefix+"chunks_per_page", class.perPage)
			stat(prefix+"total_pages", class.pages)
			stat(prefix+"used_chunks", class.used)
			stat(prefix+"free_chunks", class.free())
			stat(prefix+"cmd_set", class.sets)
		}
	}
	stat("active_slabs", active)
}
