// Package memcached is the backend on one or many memcached servers. [Open] gives a [Store], which implements
// kvadapter.Managed and kvadapter.Fleet, mostly through the [fleet.Lists] that it embeds. This package adds the servers
// of one URL, a memcachedFleet, and the connections to each of them.
//
// # One record
//
// A set reaches the WriteMulti of the memcachedFleet with the other writes of its batch. That derives the stored key
// (record.go), picks the server by its checksum, and sends stamp and value as one item on the server's pipelined
// connection (pipe.go). The event loop of a client that gets the key usually reads the item by itself, with its
// [LoopReader]. Any other get goes through GetMulti. An item that begins with a valid header is a record, and any other
// a miss.
//
// # Connections
//
// The package speaks the protocol itself, except for some small reads. Each server has these connections:
//
//	loop_linux.go  one for each event loop, for small records
//	server.go      those of a gomemcache client, for other reads of small records that fit one command
//	large.go       a pool, for large values and for reads that need several commands
//	pipe.go        one for small writes, renewals and deletions
//	side.go        one for statistics and probes
//
// A [FilePool] keeps them within their part of the open files. With a login, binary.go translates their commands to
// the binary protocol.
//
// # Managing the servers
//
// The replica needs to know what the servers can hold (measure.go), what a record takes there (cost.go), whether they
// still have it (probe.go), and which records there are (scan.go).
//
// The tests of this backend are in this package, and take their servers from package kvtest. Those that cover both
// memcached and Valkey, such as the tests of changes to the list of servers, are in package kvadapter.
package memcached
