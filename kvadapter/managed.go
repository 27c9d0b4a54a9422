package kvadapter

import (
	"context"
	"time"
)

// Managed is a backend on cache servers whose memory the replica manages: the replica evicts before the servers
// have to, and checks that they keep its records. The memcached and Valkey backends are Managed.
type Managed interface {
	Expirer
	// Measure asks the servers for their statistics, unless that was last done within maxAge. A server that does not
	// respond keeps its earlier figures, so the Measurement is valid after an error, too. A proxy without statistics
	// is no error. Errors: ErrUnavailable, the cause of ctx.
	Measure(ctx context.Context, maxAge time.Duration) (Measurement, error)
	// Measured returns the result of the last Measure, with the current Resets and Moving. It does not block.
	Measured() Measurement
	// Cost returns the Cost of records by the settings that the last Measure has found, or else by the defaults of
	// the servers' software.
	Cost() Cost
	// Probe sets errs[i] to nil if the server to which the key belongs now has the record that wanted[i] describes,
	// and to ErrNotFound if it has none, or another. Where the servers allow it, no value is read, and no record counts
	// as used. Other errors: ErrUnavailable, the cause of ctx.
	Probe(ctx context.Context, wanted []Expected, errs []error)
	// Pin keeps the current list of servers, and all later ones, in use until release is called. After a
	// [Fleet.Reconfigure], reads, renewals, deletions and listings then also reach the former server of a key, and a
	// write removes the record there. The caller pins the new list, moves its records by writing them again with
	// Move set in the [Write], and releases the former list. The last release closes the servers that were removed, which may
	// take as long as a request. Reconfigure refuses a change that would make more than 8 former lists.
	Pin() (release func())
}

// Inheritor is a [Managed] backend whose servers may hold the records of an earlier cluster.
type Inheritor interface {
	// DeleteInherited deletes the records of other clusters, whichever shards these had. start has the generation of
	// this cluster, and a version from the time at which this process started. A later record of another cluster shows
	// that it still runs, and ends the call; some thousand records are examined before any is deleted. freed receives
	// the [Cost] of each deleted batch. Errors: ErrUnavailable, the cause of ctx.
	DeleteInherited(ctx context.Context, start Stamp, freed func(cost int64)) error
}
