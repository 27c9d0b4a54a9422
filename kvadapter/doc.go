// Package kvadapter stores the bytes of a controller's values. Versions are in the replica's
// index. Each record is stamped with the version that wrote it, and the replica uses a record
// only if it has the expected stamp. So a backend may lose records, restart empty, or return
// with old data.
//
// [Backend] is the interface. There are three kinds, each with further methods: a [Memory] is in this process, an
// [Expirer] is on cache servers, and a [Syncer] is on this machine's disk. Each of the other interfaces is one
// optional capability, such as listing keys. [Open] opens a backend by its URL:
//
//	embedded    the memory of this process: internal/embedded
//	memcached   one or many memcached servers, through gomemcache: memcached*.go; an event loop
//	            reads their small records with a [LoopReader]
//	valkey      Valkey or Redis: one server, a Cluster, or with Sentinels: valkey*.go
//	pebble      files on this machine, through Pebble: internal/pebble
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
package kvadapter
