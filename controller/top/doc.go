// Package top reports what applications do with the cache: the hottest and the largest keys, prefixes, clients, the
// slowest commands, and whether more memory would help. docs/topics/top.md describes it for operators.
//
// A [Monitor] has three sources:
//
//   - Commands. The [Probe] of a session picks a random sample of its commands, which are counted in the sketches of a
//     window (window.go). Only the controller that has the client's connection counts a command, so forwarding and
//     replication count nothing twice.
//   - Accesses to a sample of the keys. The probes record them, and they are sent to the one controller that runs the
//     simulations of package curve (deliver.go).
//   - Items. They are surveyed in the index, and only when a report is requested (survey.go). Each shard is counted
//     from one of its replicas.
//
// A request for a [Report] asks each controller for its part (gather.go), and merges the parts (report.go,
// prefixes.go).
package top
