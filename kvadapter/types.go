package kvadapter

import "github.com/attunekv/attune/kvadapter/internal/base"

// The backends declare their methods with these types, so the definitions are in a package that they can import.

// Write.To must recognize exactly the backends that are an Expirer.
var (
	_ Expirer      = base.Expirer(nil)
	_ base.Expirer = Expirer(nil)
)

// Large is the size in bytes, 32 KiB, from which a value is passed without copying: neither
// caller nor backend may modify it afterwards, and either may keep it. Smaller values
// are copied, in both directions.
const Large = base.Large

// Stamp names the change that wrote a record. It distinguishes current bytes from stale ones.
//
//	Gen     uint32          the generation of the cluster
//	Version attune.Version  the version of the item
type Stamp = base.Stamp

// Record is what a backend stores for a key.
//
//	Stamp Stamp
//	Value []byte
type Record = base.Record

// Write holds the arguments of a Put or of a Delete. Its method To(ctx, Backend) error executes it.
//
//	Key    attune.Key
//	Record Record
//	Delete bool            it is a Delete
//	Keep   time.Duration   how long the record is needed from now on; 0 means for ever
//	Renew  bool            only set the Keep of the record, and count it as used; ErrNotFound if there is none
//	Move   bool            the record was found at a former server of its key, which keeps it until this Put is done
//	UpTo   attune.Version  unless 0: succeed without an effect if the key has a record of the generation of
//	                       Record.Stamp with a newer version than this
//
// Only an [Expirer] supports Keep and Renew, and only a [Managed] backend Move and UpTo.
type Write = base.Write

// Stat is one named statistic of a backend, for `stats` and /metrics.
//
//	Name  string  lower case, underscores
//	Value int64
type Stat = base.Stat

// LatencyBuckets is how many buckets a [Latency] has: 25.
const LatencyBuckets = base.LatencyBuckets

// Latency is a histogram of the duration of calls.
//
//	Buckets [LatencyBuckets]uint64  bucket i counts the calls below 2^i microseconds, and the last all slower ones
//	Sum     time.Duration
type Latency = base.Latency

// Server is the state of one server of a [Fleet].
//
//	Addr    string
//	Down    bool     it does not respond; after some calls, further ones fail at once until it responds to a probe
//	Errors  int64    failed calls, including those that failed at once
//	Latency Latency
type Server = base.Server

// Cost is a func(key, value int) int64. It returns the bytes of a server's memory that a record takes, by the lengths
// of its key and value. It is a pure function, and fast enough to be called several times for each write.
type Cost = base.Cost

// Expected describes a record without its value, for [Managed.Probe].
//
//	Key   attune.Key
//	Stamp Stamp
//	Size  int         of the value, in bytes
type Expected = base.Expected

// Measurement describes all servers of a [Managed] backend together, whichever shards use them.
//
//	Capacity      int64  the total Cost of the records that they hold without evicting; 0 if no limit is known
//	Memory        int64  the part of Capacity that is not on the disks of memcached's extstore
//	Used          int64  the bytes of all programs' items in the servers that have a limit
//	HasRoom       bool   each memcached is within its part of Capacity, and has a disk or a page to spare
//	FixedPages    bool   a memcached that may evict never moves a page to another slab class
//	Evictions     int64  the items that they have evicted, those of other programs included; it never falls
//	Resets        int64  the restarts, failovers, flushes and changes of the list of servers; it never falls
//	ReportsResets bool   each server has statistics that tell of its restarts
//	Moving        bool   a former list of servers is pinned
type Measurement = base.Measurement
