// Package admin is the operators' side of a controller: the admin API over HTTP, the web page, and
// `stats attune`.
//
// It sees the controller only as a [Controller].
//
//	controller.go       the interface to the controller; aliases.go: types that the data path shares
//	server.go           routes; start and shutdown
//	guard.go, audit.go  which requests are allowed, and the log of changes
//	gateway*.go         /keys/, for applications; openapi.go: its description
//	members.go          members, by membership and by the engine
//	metrics.go          /metrics; cluster_metrics.go: engines in a cluster
//	stats.go            `stats attune`
//	samples.go          observing states, and taking samples for the page
//	web.go              the data of this controller for the page, which is package web
//	web_cluster.go      the data of all controllers
//	explain.go          the state of a key on all controllers
//	watch.go            changes of keys, as a stream; watch_feed.go: from all shards
//	listing.go          reading one replica of each shard
//	placement.go        where the shards are, and resharding; shards.go: statistics summed over the shards
//	keyspaces.go        the table of keyspaces, and flushing a prefix
//	trace.go            a command, with the time of each step
//	snapshot.go         point-in-time snapshots of all items
//	config.go           the settings in use
//	join.go, lead.go    joining, leadership, leaving, and recovery without a quorum
//	fault.go            fault injection
package admin
