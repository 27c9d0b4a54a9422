// Package valkey is the backend on Valkey or Redis: one server, one that Sentinels watch, or a Cluster. [Open] gives a
// [Store], which implements kvadapter.Managed and kvadapter.Fleet, mostly through the [fleet.Lists] that it embeds. This
// package adds the servers of one URL, a valkeySite, which has one client of valkey-go.
//
// A get reaches the site's GetMulti with the other keys of its batch. That fails at once if the site is down, makes the
// client if this is the first call (conn.go), and sends a GET of prefix and key for each. A reply that begins with a
// valid header is a record, and any other a miss. A write that must spare a newer record takes the longer way of newer.go.
//
// The other files serve the replica's management of the servers: what they can hold (measure.go, limit.go), what a record
// takes there (cost.go), whether they still have it (probe.go), and how many and which records there are (count.go, scan.go).
//
// The tests of this backend are in this package, and take their servers from package kvtest. Those that cover both
// memcached and Valkey, such as the tests of changes to the list of servers, are in package kvadapter.
package valkey
