// Package repair fetches the values that are missing on a replica from its peers, and decides which are lost: missing
// everywhere. The index may name a value that the backend does not have, as that may be slow, restart empty, or evict.
//
// A read that finds its value missing asks the peers for exactly that version (read.go, round.go, fetch.go). All other
// missing values are in the replica's record, [values.Missing]. The search (search.go) follows that record: it makes a
// pass over the keys of one peer after the other (backfill.go), and then polls all members about the values that none has
// sent (poll.go). For both, verdict.go decides from the votes whether a value is lost, so that its item is evicted.
//
// A replica that is new, or takes over from a peer, makes such a pass at once (policy.go). A user's snapshot needs the
// versions of its own moment (missing.go). limiter.go limits the rate, and status.go has the metrics.
package repair
