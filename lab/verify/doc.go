// Package verify tests the guarantees of a cluster: it runs clients on all controllers, records
// the results, and checks them against the cluster's level.
//
// [Discover] returns the controllers and the level of a cluster. [Run] runs the workloads of
// package history concurrently, under a unique key prefix, waits until the controllers agree,
// runs the checkers, and removes its keys. In a [Local] cluster it also injects faults, one
// after the other, by a schedule that depends on the seed. The [Report] has the results: as
// text, JSON or HTML.
//
// [SelfTest] does the same with stores that are broken on purpose, and fails if a defect is not
// detected.
package verify
