package base

import "github.com/attunekv/attune"

// Cost returns the bytes of a server's memory that a record takes, by the lengths of its key and value. It is a pure
// function, and fast enough to be called several times for each write.
type Cost func(key, value int) int64

// Expected describes a record without its value.
type Expected struct {
	Key   attune.Key
	Stamp Stamp
	Size  int // of the value, in bytes
}

// Measurement describes all servers of a backend together, whichever shards use them.
type Measurement struct {
	// Capacity is the total [Cost] of the records that the servers hold without evicting, if no other program uses
	// them. It is 0 if they have no limit, or have not reported one.
	Capacity int64
	// Memory is the part of Capacity that is not on the disks of memcached's extstore.
	Memory int64
	// Used is the bytes that the items of all programs take in the servers that have a limit.
	Used int64
	// HasRoom is set if each memcached is within its part of Capacity, and has a disk or a page to spare. If one evicts
	// all the same, that page belongs to the slab class of another size, or extstore has not written to its disk fast enough.
	HasRoom bool
	// FixedPages is set if a memcached that may evict never moves a page to another slab class. Deleting a record then
	// makes room only for records of its size.
	FixedPages bool
	// ItemLimit is the lowest limit of the servers on the size of an item. It is the zero value if none is known.
	ItemLimit ItemLimit
	// Evictions counts the items that the servers have evicted, those of other programs included. It never falls.
	Evictions int64
	// Resets counts the events after which any record may be missing: restarts, failovers, flushes, and changes of the
	// list of servers. It never falls.
	Resets int64
	// ReportsResets is set if each server has statistics that tell of its restarts. A proxy has none.
	ReportsResets bool
	// Moving is set while a former list of servers is pinned.
	Moving bool
}

// ItemLimit is the size above which a server rejects an item.
type ItemLimit struct {
	Bytes   int64  // with the key and the server's overhead, if it counts them
	Server  string // its address
	Setting string // the server's setting that raises the limit
}

// Lower replaces l by other if that is known, and lower.
func (l *ItemLimit) Lower(other ItemLimit) {
	if other.Bytes > 0 && (l.Bytes == 0 || other.Bytes < l.Bytes) {
		*l = other
	}
}
