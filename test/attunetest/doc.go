// Package attunetest has helpers for the tests of several packages: servers that a test may
// kill or pause, timeouts and addresses.
//
// [StartMemcached] runs a real memcached, [StartCluster] a cluster of controllers of this tree.
// They are those of package testbed, but their failures fail the test, and they are killed at
// its end. Package history records what the clients of a cluster observe, and checks it.
//
// Only tests import this package, and it imports only the standard library and testbed, so that
// any test can use it.
package attunetest
