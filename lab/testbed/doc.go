// Package testbed runs clusters for fault tests: controllers and memcacheds as processes, and
// between the peer ports of the controllers a [Network], which can partition, delay, drop and
// reorder frames.
//
// [Start] starts a cluster and returns once it is ready. The caller closes it. On Linux its
// processes are killed when this process ends, however that happens. Errors of a process, such
// as a panic or an unexpected exit, are returned by [Cluster.Close].
//
// It imports only the standard library and package sleep, so that tests of any package can use it.
package testbed
