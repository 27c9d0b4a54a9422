// Package upstream finds the controllers for a port of the proxy, follows their state, chooses among them, and connects to them. It
// knows neither clients nor their commands. docs/design/proxy.md has the reasons for its rules and times.
//
// A process has one [Dialer], and each port a [Chooser]. That looks up the addresses of the settings, and learns the other members of
// their cluster. It follows each listed [Controller] and a few others over standing connections, and keeps one of them as the current
// one. A [Conn] leads to a controller, as a stream of its trunk or as a connection of its own.
//
// A file uses those that are listed before it, except that a Controller refers to its Chooser:
//
//	times.go       the times that several files share
//	moment.go      a time that goroutines share
//	login.go       a login, and its rejection
//	responses.go   responses that a controller should not give
//	endpoint.go    where a controller listens
//	dialer.go      Dialer: lookups, the order of preference, sockets
//	news.go        what announcements and probes show
//	controller.go  Controller, and what is known of it
//	roster.go      the members that a port has learned
//	shortlist.go   ranks those that it does not follow
//	chooser.go     Chooser, and what it tells
//	identify.go    whether an address still leads to the cluster
//	dial.go        TLS and logins on new connections
//	trunk.go       the connections that carry all streams to a controller
//	conn.go        Conn
//	recall.go      resets a trunk that may hold writes which were given up
//	members.go     learns the members; roster_file.go stores them
//	choice.go      which controller is the current one
//	probe.go       whether a new link would work, and how far away a controller is
//	follow.go      the standing connection, and its announcements
//	lineup.go      which controllers a port follows
//	run.go         the start, and what a reload carries over
//
// # Example
//
// The settings have one host name. The chooser looks it up, opens a trunk to each address, and reads the announcements on its first
// stream. It probes each controller, and makes a near one the current one. A session gets that from [Chooser.Current], and calls
// [Controller.OpenStream]. When the controller announces that its disk is full, the chooser moves to another one, and the session
// follows with its next command.
package upstream
