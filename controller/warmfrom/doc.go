// Package warmfrom lets a cluster take over from running memcached servers, the old fleet, without starting cold. It
// implements the setting warm-from, which requires a single shard.
//
// A session calls [Fleet.Warm] for a miss, which reads the item from the old fleet and stores it. Before a write it
// calls [Fleet.Prepare], which deletes the key there. [Fleet] explains why an old value never undoes a write. The
// client for the old servers is in internal/oldfleet.
//
//	fleet.go    reading through, invalidation, and retiring old servers
//	metrics.go  metrics and stats
package warmfrom
