// Package repair moves values between replicas and external backends: read repair of one
// value (read.go, round.go, fetch.go), backfill of all that a backend lacks (backfill.go, refill.go, takeover.go), and the missing
// values of a snapshot (missing.go). verdict.go decides that a value is lost, from the votes of a round or of poll.go.
// policy.go chooses how a new replica gets its values. limiter.go limits the rate; status.go has the metrics.
//
// The index of a controller may name versions whose bytes its backend does not have: the backend may be slow,
// restart empty, or evict. A read notices that, as the record is missing or has another stamp, and fetches exactly
// that version from a peer.
package repair
