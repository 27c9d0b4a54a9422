// Package roster answers who the members of a gossiping cluster or shard are, and in which state. It has no goroutine,
// clock or file. [Roster.Update] receives what membership gossip lists, and returns a [View].
//
// A roster is local, and is never merged with that of a peer: one wrong removal would then spread to the count of every
// majority.
//
// # Absent members
//
// A member that may be serving clients beyond a partition must count in [View.Size], of which a majority is taken. A member
// that was seen to shut down must not count, or the last one that runs would be a minority. So the roster tells four
// kinds of absence apart. An indented row is a part of the kind above it.
//
//	kind        what this member knows about it                          in Size    in the View
//	failed      gossip lists it, but it does not answer                  yes        Peers, not Alive
//	unseen      it should exist, but gossip does not list it             yes        Unseen, or Nameless
//	  nameless  only a number says so: expect, or the saved size         yes        Nameless
//	  unmet     it was not met since this start, and may take writes     yes        Unmet
//	left        it has announced that it shuts down                      no         not in Peers
//	  missed    fewer members than expect run without it                 no         Missed
//	  stopped   it has kept its data, so it may return                   no         Stopped
//	removed     it does not return: by attune leave, or [Roster.Forget]  see below  Saved.Removed
//
// Only names and the size survive a restart, so a member that had left is unseen after one. A removed member still
// takes a nameless place in Size until expect is lowered, unless this process has seen it leave.
//
// # Example
//
// The members a, b and c run with expect = 3 and data directories. This is the view of a:
//
//  1. b gets SIGTERM, and c crashes. b has left, is stopped, and is missed. c has failed. Size is 2, so a alone is no majority.
//  2. a restarts. Gossip lists no member, so b and c are unseen and unmet, and Size is 3.
//  3. b starts again. Only c is unseen and unmet, and a and b are a majority.
//  4. The operator runs attune leave c. c is removed, and a stronger read no longer needs it. Size stays 3 with one nameless
//     member, because expect still counts c.
//  5. a restarts with expect = 2, and meets b. Size is 2, and no member is absent.
package roster
