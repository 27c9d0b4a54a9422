// Package values keeps the values that the index of a replica names. A [Store] has three implementations:
//
//	in this process   memory.go: the entry has the handle of its record
//	on disk           disk.go: a record is found by the hash of its key; shrink.go frees space
//	on cache servers  servers.go: the entry has the handle of the key's text (keys.go). Only this one renews
//	                  expiries (renew.go), looks for records that the servers have dropped (audit.go, recheck.go,
//	                  verify.go, emptied.go), and spares them the old writes of a log (replay.go)
//
// The last two share a [writebehind.Queue] (external.go), a cache of hot values (hot.go), and the deletion of records
// that the index does not name (orphans.go). No other package interprets [index.Entry.Record].
//
// A set updates the entry and calls Put, under one lock. A store in this process writes the record at once. The others
// queue it with a stamp of its version, and a get finds it in the queue, then in the hot cache or the backend. A record
// with another stamp is not used.
//
// A value is missing if the index names it and this store does not have it. The replica's one record of these is
// [Missing]. Package repair fetches them from peers, and passes them to Restore. A value is lost if it is missing
// everywhere, which repair decides from the [Vote] of each replica.
package values
