// Package admin is the operators' side of a controller: the admin API over HTTP, and the web page.
//
// It sees the controller only as a [Controller]. It prints statuses and verdicts, and makes neither.
//
//	controller.go       the interface to the controller; aliases.go: types that the data path shares
//	server.go           routes; start and shutdown
//	guard.go, audit.go  which requests are allowed, and the log of changes
//	gateway*.go         /keys/, for applications; openapi.go: its description
//	metrics.go          /metrics; cluster_metrics.go: engines and members; shard_metrics.go: shards and keyspaces
//	web.go              the data of this controller for the page, which is package web
//	web_cluster.go      the data of all controllers
//	explain.go          the state of a key on all controllers
//	watch.go            changes of keys, as a stream; watch_feed.go: from all shards
//	listing.go          reading one replica of each shard
//	placement.go        where the shards are, and resharding
//	keyspaces.go        the table of keyspaces, and flushing a prefix
//	trace.go            a command, with the time of each step
//	snapshot.go         point-in-time snapshots of all items
//	config.go           the settings in use
//	join.go, lead.go    joining, leadership, leaving, and recovery without a quorum
//	forget.go           removing a member that does not run
//	fault.go            fault injection
package admin
