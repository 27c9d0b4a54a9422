// Package repair fetches the values that are missing on a replica from its peers, and decides which are lost: missing
// everywhere. The index may name a value that the backend does not have, as that may be slow, restart empty, or evict.
//
// A read that finds its value missing asks the peers for exactly that version (read.go, round.go, fetch.go). All other
// missing values are in the replica's record, [values.Missing], and one search fetches them (search.go): it asks one peer
// after the other, over the streams of backfill.go. Its callers differ in their scope and their patience:
//
//	Run       follows the record while the replica serves, and polls all members about what none has sent (follow.go, poll.go)
//	Fill      searches before a new replica serves (policy.go)
//	TakeOver  searches one peer, before that deletes its copy (takeover.go)
//
// A member that leaves asks a peer for such a search, and waits for as long as it makes progress (handover.go).
//
// For reads and for Run, verdict.go decides from the votes whether a value is lost, so that its item is evicted. A user's
// snapshot needs the versions of its own moment, which the index may not name any more, so it asks as reads do (save.go).
// A [Limiter] limits the rate, and status.go has the metrics.
package repair
