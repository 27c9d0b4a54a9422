// Package cluster finds the peers of a controller, tracks which of them are alive,
// and carries messages between them.
//
// There are two ports. The gossip port belongs to hashicorp/memberlist, which does
// membership and failure detection. It also carries up to 512 bytes of metadata per
// controller ([members.Meta]), but no data: its packets are filled with membership first, and
// its queues drop what does not fit. The peer port is TCP and carries everything else,
// in four classes, so that a vote never waits behind a value.
//
// A controller has a name and an id. The name is a lasting label. The id is a random
// number that identifies one state: a controller that restarts without its data gets a
// new id, and the old id is never reused. The caller determines the id before [Open].
//
// # Parts
//
// Package members has the table of the peers, dead ones included. The other parts of a [Cluster] follow. Each uses
// only those before it, and none knows the Cluster.
//
//	formats    frames, ids and errors                   wire.go, replica_id.go, code.go, errors.go, rejection.go
//	basics     goroutines, sockets and counters         lifetime.go, socket.go, network.go, buffers.go, limit.go, stats.go
//	identity   this controller, and its peer checks     options.go, identity.go, degradation.go, kind.go, self.go,
//	                                                    secure.go, handshake.go
//	faults     injected faults of network and clock     fault.go
//	conns      the connections that it reads            conns.go
//	calls      its requests that wait for a response    call.go
//	requests   the requests of its peers                requests.go
//	bootstrap  its promise to a founder                 promise.go
//	paths      silence of peers, and routes to them     path.go
//	links      queues, dials and writes                 frame.go, links.go, link.go
//	roundTrips the distances between all controllers    round_trips.go
//	clocks     how far their wall clocks differ         clocks.go
//	streams    long responses                           stream.go
//	discovery  its state                                keys.go, seeds.go, sightings.go, discovery.go
//	           exchanges of members with an address     resolve.go, goal.go, knock.go, explain.go, contact.go, answer.go
//	           controllers that cannot be peers         stranger.go, successor.go, split.go, mismatch.go, release.go,
//	                                                    conflict.go
//	           memberlist                               transport.go, delegate.go, gossip.go, address.go
//	           the search for peers                     join.go, recall.go, add_seed.go
//
// The Cluster (cluster.go) has these parts, and a [Bus] for each shard (bus.go, only_shard.go), which has the
// handlers (handler.go). The remaining files have what the two do with them.
//
//	opening them                        open.go, bus_open.go
//	frames, calls and streams           bus_frame.go, bus_call.go, bus_stream.go
//	reading accepted connections        accept.go
//	joining a cluster, or founding one  undecided.go, bootstrap.go, admission.go
//	what this controller announces      announce.go, leave.go
//	what it knows of its peers          membership.go, steady.go, restart.go, ping.go, diagnosis.go
//	silent peers, and detours to them   watch.go, detour.go, tunnel.go
//	injecting faults                    inject.go
//
// # Wire format
//
// Integers are little endian. A connection is simplex: the side that dialed sends, the side that accepted only reads,
// so that a network failure in one direction affects only that direction. A response therefore uses a connection that
// the other side dialed. The first byte is the [Class], or the first byte of a TLS handshake; in that case the Class
// and everything after it are sent inside TLS. Frames follow:
//
//	len u32 (of what follows) | kind u8 | body
//
// The first is HELLO (kind 0), answered by WELCOME (1) or REFUSED (2, a text). Except on
// Bulk, these are the only bytes sent back:
//
//	HELLO    "attn" | version u8 | class u8 | cluster u64 | from u64 | to u64 | name | kind | peer
//	WELCOME  id u64 | nonce u64 | age u64 (ms since Open) | name
//	REQUEST  (3) call u64 | timeout u32 (ms, 0 none) | kind u8 | body
//	RESPONSE (4) call u64 | status u8 (0 done, 1 failed, 2 not executed) | body or text
//	STREAM   (5) kind u8 | body                  the only frame on Bulk after HELLO
//	CHUNK    (6) crc32c u32 | bytes              sent back
//	END      (7) total u64                       sent back: the stream is complete
//	FAILED   (8) text                            sent back: the stream is incomplete
//	ADDRESSED (9) shard u16 | from u16 | to u16 | kind u8 | body
//	TUNNEL   (10) id u64                         on Bulk instead of STREAM: a connection to id follows
//	REROUTE  (11) id u64                         first on Calls: respond through id, or with 0 directly
//
// name, kind and peer (the address at which peers reach the sender) are a length byte and
// text. cluster is [Hash] of the cluster id, 0 for none: such a controller may only call
// and stream, as it has no log. A HELLO to id 0 asks for the identity of the receiver.
// Kinds from [MinKind] on are defined by users of this package.
//
// A frame for a replica of shard 0 is sent as it is, and so is a response. Every other frame is wrapped in ADDRESSED,
// which names the shard and the incarnations of the sending and the receiving replica. For the metadata group, from is
// the number of the resharding attempt that created the group, or 0. A replica that began as the only shard has the
// incarnation [Adopted].
//
// A length is compared with the limit of its kind before memory is allocated, and memory
// grows as the bytes arrive.
package cluster
