// Package members keeps the membership table of the cluster, without the links between the members.
//
// It does no I/O and starts no goroutine. Package cluster passes on what gossip and handshakes report, and asks whom to
// dial or to search for. Other packages get each [Member] from there, and use no Table.
//
// Each controller announces a [Meta] of at most 512 bytes. A [Table] keeps the latest one of each peer, and adds what no
// controller can announce: whether it is alive, and whether it has left or failed. A Member is the result. A dead member
// is kept for a day.
//
// # Files
//
//	listeners.go, meta.go   the announcement, and its format
//	member.go               what others see of a controller
//	record.go               the entry of a peer, and the rule that tells leaving from failing
//	table.go, names.go      the Table, its signals, and lookups by id and by name
//	former.go               instances that were replaced
//	update.go               what gossip reports: arrivals, changes and deaths
//	departure.go            announcements of leaving, and how peers pass them on
//	endpoint.go             where to dial a peer
//	search.go               whom to search for
//	restarting.go           who may soon return without data
package members
