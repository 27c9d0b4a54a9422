// Package kvadapter stores the bytes of a controller's values. Versions are in the replica's
// index. Each record is stamped with the version that wrote it, and the replica uses a record
// only if it has the expected stamp. So a backend may lose records, restart empty, or return
// with old data.
//
// [Backend] is the interface. There are three kinds, each with further methods: a [Memory] is in this process, an
// [Expirer] is on cache servers, and a [Syncer] is on this machine's disk. Each of the other interfaces is one
// optional capability, such as listing keys. [Open] opens a backend by its URL:
//
//	embedded    the memory of this process: embedded*.go
//	memcached   one or many memcached servers, through gomemcache: memcached*.go; an event loop
//	            reads their small records with a [LoopReader]
//	valkey      Valkey or Redis: one server, a Cluster, or with Sentinels: valkey*.go
//	pebble      files on this machine, through Pebble: pebble*.go; pebble_events.go for
//	            full disks and damaged files; pebble_seal.go and pebble_salvage.go for a damaged
//	            list of files; pebble_bound.go for the option size
//
// [Shards] divides a backend among the shards of a controller. lists*.go, meter.go, server*.go and tasks.go have the
// code that memcached and valkey share.
//
// Package storetest is the conformance suite of all backends. A new backend is a file here, a
// case in Open, and a test that passes that suite.
//
// # One record
//
// For a set, the replica queues the key, its hash, and a [Record] for a backend outside the process (package
// writebehind). The memcached backend sends stamp and value as one item to the key's server. The embedded backend
// is called at once, with the [Handle] in the key's index entry (memory.go): it overwrites the old record if the
// new one fits the same chunk, and else returns another handle. A get appends the value to the caller's buffer.
//
// # Cache servers
//
// A server that evicts by itself makes the index untrue, so the memcached and Valkey backends are [Managed]: they
// report what the servers can hold (*_measure.go) and what a record takes there (*_cost.go), and the replica evicts
// below that capacity. A restart, a flush or another program may remove records all the same. The servers' statistics
// show when that may have happened, and probes show which records are missing (*_probe.go).
//
// Another list of servers gives most keys another place. The former list stays in use while it is pinned (lists.go),
// so that reads find each record until the replica has moved it (lists_records.go).
//
// # The embedded backend
//
// Only the replica may evict or expire an item, and no cache library leaves that to its caller. freecache and
// bigcache keep a ring buffer that overwrites the oldest entries when it is full; bigcache also lets one of two
// keys with the same hash replace the other, and freecache refuses entries over a 1024th of its size. ristretto may
// drop a Set. otter and theine evict by a policy of their own, and hold each record as objects of the Go heap:
// several times the overhead for a small record, and work for the garbage collector that grows with the number of
// items.
//
// Memory is pages of 40 KiB cut into chunks of one size (embedded_pages.go). A record is one chunk, or several if
// it is long; a value of [Large] or more is kept in the caller's slice, without a copy (embedded_record.go). Chunks
// are named by 32-bit handles. The garbage collector sees a few thousand pages without pointers, however many
// records there are. A record takes 3 bytes besides key and value, rounded up to a chunk.
//
// Free chunks of one size cannot hold records of another size, and deleted records leave holes. When holes cost
// more than [Records] allows, the sparsest pages are emptied: their records move to other pages with the same chunk
// size, and the empty page is reused for any size or goes back to the heap (embedded_drain.go).
package kvadapter
