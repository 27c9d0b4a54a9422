// Package history records what memcache clients observe of a store, and checks whether a store
// with certain guarantees can produce it.
//
// A [Recorder] has clients execute a [Workload] on all controllers, each one command at a time.
// It records every command with the times of its call and return. If the outcome is not known,
// it is [Unknown]: the command may take effect at any later time, or never. The result is a
// [History].
//
// The checkers return an error that describes the violation, with the commands involved:
//
//	Linearizable   per key, by search (porcupine), with every command of a Workload
//	FreshReads     by versions alone, in n log n: no read is older than an
//	               acknowledged write, nor than an earlier read
//	VersionOrder   by versions: those of all writes, over all keys, are in the order of time
//	Sequential     there is one order of all writes in which no client reads backwards
//	Causal         a client that sees an effect sees its causes, and the newest version of each key
//	Eventual       no connection reads backwards, or a value that was never written
//	Chains         part of Causal, based on the values alone
//	Converged      all controllers have the same items in the end, and no newer write is lost
//	Settled        items that were absent on all controllers do not return
//	Deadlines      no command is executed long after its client has timed out
//	ReadsAsAsked   no read returns less than its own level, version or age demands
//	KeptSets       no acknowledged set is lost
//	ExactCounter   no increment is lost or executed twice, and all results differ
//	BoundedCounter no increment is executed twice
//	OneWinner      no two cas of one version are stored
//	SomeOrder      concurrent commands leave a key as some order of them does on one memcached
//	NoOldValue     no value outlives a write that has failed at a proxy
//	NotRevived     no touch brings a deleted item back
//
// The first four check the levels at which one leader orders all writes. The next five check
// those at which replicas execute commands independently and the last writer wins. A [Survey]
// is the content of these controllers at a time without writes.
//
// A version is the cas value of the item, which attune issues in one order for each key, and
// under one leader for all keys. So the order of writes is known, and neither Sequential nor
// Causal is a search.
//
// A checker never reports a history that a correct store can produce: the tests compare with
// brute force. The documentation of each function has the violations that it may miss.
//
// The package uses only the wire protocol, and no testing.T: it checks clusters in tests and for
// `attune verify`.
package history
