// Package fleet makes a backend of lists of cache servers. The memcached and Valkey backends each implement a [List],
// the servers of one URL, and embed [Lists], which adds most methods of kvadapter.Managed and kvadapter.Fleet.
//
// # One get
//
// Usually there is one list, and [Lists.GetMulti] passes the keys on to it. Another URL ([Lists.Replace]) gives most
// keys another server. The former list then stays in use while the replica has it pinned, and a get reads first at the
// former server of a key and then at the current one. Meanwhile the replica writes each record again, which removes it
// from the former server. When it releases its pin, the servers that no list has any more are closed.
//
// # Measuring
//
// A server that evicts by itself makes the index untrue, so the replica evicts below the capacity of the servers. A List
// derives that [Room] from their statistics ([Figures]), and counts their evictions and restarts in the [Meter], which
// lets all shards share one query.
package fleet
