package kvadapter

import "github.com/attunekv/attune/kvadapter/internal/base"

// The backends declare their methods with these types, so the definitions are in a package that they can import.

// Large is the size in bytes, 32 KiB, from which a value is passed without copying: neither
// caller nor backend may modify it afterwards, and either may keep it. Smaller values
// are copied, in both directions.
const Large = base.Large

// Stamp names the change that wrote a record. It distinguishes current bytes from stale ones. A backend stores it
// with the value, and returns it unchanged. [base.Stamp] has the fields.
type Stamp = base.Stamp

// Record is what a backend stores for a key: a value with its [Stamp]. [base.Record] has the fields.
type Record = base.Record

// Stat is one named statistic of a backend, for `stats` and /metrics. [base.Stat] has the fields.
type Stat = base.Stat

// LatencyBuckets is how many buckets a [Latency] has: 25.
const LatencyBuckets = base.LatencyBuckets

// Latency is a histogram of the duration of calls. [base.Latency] has the fields.
type Latency = base.Latency

// Server is the state of one server of a [Fleet]. [base.Server] has the fields.
type Server = base.Server

// Cost is a function that returns the bytes of a server's memory that a record takes. See [base.Cost].
type Cost = base.Cost

// Expected describes a record without its value, for [Managed.Probe]. [base.Expected] has the fields.
type Expected = base.Expected

// Measurement describes all servers of a [Managed] backend together, whichever shards use them. [base.Measurement] has
// the fields.
type Measurement = base.Measurement
