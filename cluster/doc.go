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
// A [Cluster] consists of these parts. Each uses only those before it, and none knows the Cluster.
//
//	lifetime   the goroutines, and their shutdown       lifetime.go
//	identity   this controller, and its peer checks     identity.go, kind.go, undecided.go, handshake.go, secure.go
//	members    its peers, dead ones included            package members; membership.go, leave.go
//	faults     injected faults of network and clock     fault.go, degradation.go
//	conns      the connections that it reads            conns.go
//	calls      its requests that wait for a response    call.go
//	requests   the requests of its peers                call.go
//	bootstrap  its promise to a founder                 bootstrap.go
//	links      queues, dials and writes                 links.go, link.go
//	paths      silent peers, and detours to them        path.go, tunnel.go, watch.go
//	roundTrips the distances between all controllers    round_trips.go, ping.go
//	clocks     how far their wall clocks differ         clocks.go
//	streams    long responses                           stream.go
//	discovery  memberlist, and the search for peers     discovery.go, delegate.go, transport.go, keys.go,
//	                                                    join.go, seed.go, address.go, conflict.go,
//	                                                    goal.go, knock.go, stranger.go, mismatch.go, release.go
//
// The Cluster itself accepts connections and reads their frames (accept.go), and hands each to the
// [Bus] of its shard (bus.go), which has the handlers. admission.go joins a cluster or founds one.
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
