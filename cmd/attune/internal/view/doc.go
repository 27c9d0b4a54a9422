// Package view has the commands that print the state of a cluster and change nothing: `attune show` and `attune top`.
//
// # The path of one command
//
// `attune show` connects to a controller as a memcache client, so it works without an admin address.
//
//  1. [connect.QueryCluster] returns the cluster as that controller sees it.
//  2. newClusterState adds the verdict of package health, and arranges the rows. Its result is what --json prints.
//  3. Without --json, the methods of clusterState write the verdict and the tables as text.
//  4. With --watch this repeats, and show_traffic.go asks each member for its counters to compute rates.
//
// The subcommands of show each print one route of the admin API, by [RouteCommand].
//
// `attune top` also uses the admin API. top_tables.go turns its report into tables, which top_text.go formats. In a
// terminal, top_live.go polls, reads keys, and fits the tables to the screen.
package view
