// Package kvadapter stores the bytes of a controller's values. Versions are in the replica's
// index. Each record is stamped with the version that wrote it, and the replica uses a record
// only if it has the expected stamp. So a backend may lose records, restart empty, or return
// with old data.
//
// [Backend] is the interface. There are three kinds, each with further methods: a [Memory] is in this process, an
// [Expirer] is on cache servers, and a [Syncer] is on this machine's disk. Each of the other interfaces is one
// optional capability, such as listing keys. [Open] opens a backend by its URL:
//
//	embedded    the memory of this process
//	memcached   one or many memcached servers; an event loop reads their small records with a [LoopReader]
//	valkey      Valkey or Redis: one server, a Cluster, or with Sentinels
//	pebble      files on this machine, through Pebble
//
// Each is the package of that name in internal. [Shards] divides a backend among the shards of a controller.
//
// # One record
//
// For a set, the replica queues the key, its hash, and a [Record] for a backend outside the process (package
// writebehind). The memcached backend sends stamp and value as one item to the key's server. The embedded backend
// is called at once, with the [Handle] in the key's index entry. A get appends the value to the caller's buffer.
//
// # Cache servers
//
// A server that evicts by itself makes the index untrue, so the memcached and Valkey backends are [Managed]: they
// report what the servers can hold and what a record takes there, and the replica evicts below that capacity. A
// restart, a flush or another program may remove records all the same. The servers' statistics show when that may have
// happened, and probes show which records are missing.
//
// Another list of servers gives most keys another place. The former list stays in use while it is pinned, so that
// reads find each record until the replica has moved it.
//
// # Writing a backend
//
// Implement the four methods of [Backend]. Put stores the stamp and the value of a [Record] under key.Text, and Get
// returns both, or [ErrNotFound]. A backend never compares stamps, and may drop any record. It wraps its failures in
// [ErrUnavailable], [ErrTooLarge] or [ErrFull], by which callers decide what to do. It copies values below [Large].
//
// Then add the interfaces that the store supports: callers find them by type assertions. A store behind a network should
// be an [Expirer], which receives each [Write] in a batch. A store on disk should be a [Syncer] and a [Scanner].
//
// Package storetest is the conformance suite of all backends:
//
//	func TestConformance(t *testing.T) {
//		storetest.Run(t, func(t *testing.T) kvadapter.Backend { return open(t) }, storetest.Options{MaxValue: 1 << 20})
//	}
//
// Record and the other plain data are aliases. To see their fields:
//
//	go doc -all github.com/attunekv/attune/kvadapter/internal/base
//
// A backend in this repository is a package in internal, and a case in [Open]. It cannot import this package, so it takes
// [Record], the errors and the other data from internal/base. The backends on cache servers also share the packages
// fleet, header, serverstate and serverurl there.
package kvadapter
