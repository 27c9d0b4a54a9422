package simcache

import (
	"container/list"
	"slices"
	"time"
)

// largestChunk is slab_chunk_max, in bytes. A larger item is a chain of chunks.
const largestChunk = 512 << 10

// chunks has the chunk size of each slab class, with the default settings.
var chunks = func() (sizes []int) {
	for size := 96; size*5/4 < largestChunk; size = (size*5/4 + 7) &^ 7 {
		sizes = append(sizes, size)
	}
	return append(sizes, largestChunk)
}()

type item struct {
	key      string
	value    []byte
	flags    uint32
	cas      int64
	expires  int64 // in unix seconds; 0: never
	accessed int64 // when it was stored, or read, in unix seconds
	place    *list.Element
}

// size is ITEM_ntotal of memcached: the header, a cas, key and value with their terminators, and any flags.
func (it *item) size() int {
	size := 48 + 8 + len(it.key) + 1 + len(it.value) + 2
	if it.flags != 0 {
		size += 4
	}
	return size
}

// class returns the slab class of the last chunk.
func (it *item) class() int {
	class, _ := slices.BinarySearch(chunks, (it.size()-1)%largestChunk+1)
	return class
}

func (it *item) cost() int64 {
	return int64((it.size()-1)/largestChunk*largestChunk + chunks[it.class()])
}

func (it *item) expired() bool { return it.expires != 0 && it.expires <= time.Now().Unix() }

// expiry converts an exptime of the protocol to unix seconds.
func expiry(exptime int64) int64 {
	const longestRelative = 30 * 24 * 60 * 60
	if exptime == 0 || exptime > longestRelative {
		return exptime
	}
	return time.Now().Unix() + exptime
}

// cache is the items of a process. An expired item takes memory until it is requested, crawled, or the least recently
// used one.
type cache struct {
	limit, used int64
	paged       bool // Options.Pages
	items       map[string]*item
	lru         list.List   // of *item, the least recently used one first
	classes     []class     // in the order of chunks
	lost        func(*item) // see Options.Lost
}

func newCache(o *Options, lost func(*item)) *cache {
	c := &cache{limit: o.Memory, paged: o.Pages, lost: lost, items: make(map[string]*item), classes: make([]class, len(chunks))}
	for i := range c.classes {
		c.classes[i].perPage = pageSize / chunks[i]
		if o.MemoryFile {
			c.classes[i].pages = 1
		}
	}
	return c
}

// find returns an item, or nil. That does not count as use.
func (c *cache) find(key string) *item {
	it := c.items[key]
	if it != nil && it.expired() {
		c.remove(key)
		return nil
	}
	return it
}

// use is find, and makes the item the last one to be evicted.
func (c *cache) use(key string) *item {
	it := c.find(key)
	if it != nil {
		c.lru.MoveToBack(it.place)
	}
	return it
}

// store makes room before it removes the former item of the key, as memcached does.
func (c *cache) store(it *item) (evicted int64) {
	for oldest := c.victimFor(it); oldest != nil; oldest = c.victimFor(it) {
		if !oldest.expired() {
			evicted++
			c.lost(oldest)
		}
		c.remove(oldest.key)
	}
	c.remove(it.key)
	c.items[it.key], it.place = it, c.lru.PushBack(it)
	c.used += it.cost()
	c.classes[it.class()].add()
	return evicted
}

// victimFor returns the item that must go before another is stored, or nil if there is room.
func (c *cache) victimFor(it *item) *item {
	if c.fits(it) {
		return nil
	}
	for e := c.lru.Front(); e != nil; e = e.Next() {
		if oldest := e.Value.(*item); !c.paged || oldest.class() == it.class() {
			return oldest
		}
	}
	return nil // the first page of a class may exceed the limit
}

func (c *cache) fits(it *item) bool {
	if c.paged {
		return c.classes[it.class()].free() > 0 || c.hasFreePage()
	}
	return c.used+it.cost() <= c.limit
}

func (c *cache) remove(key string) {
	if it := c.items[key]; it != nil {
		delete(c.items, key)
		c.lru.Remove(it.place)
		c.used -= it.cost()
		c.classes[it.class()].used--
	}
}

func (c *cache) reportAllLost() {
	for it := range c.all {
		c.lost(it)
	}
}

// crawl frees the expired items.
func (c *cache) crawl() {
	for key := range c.items {
		c.find(key)
	}
}

// all yields the items that have not expired.
func (c *cache) all(yield func(*item) bool) {
	for e := c.lru.Front(); e != nil; e = e.Next() {
		if it := e.Value.(*item); !it.expired() && !yield(it) {
			return
		}
	}
}
