// Package oldfleet is a client of plain memcached servers that are filled by other clients: a
// cluster takes over their items, or hands them back. It chooses the server of a key as these
// clients do.
//
// A [Fleet] has a [Server] for each address. Concurrent requests for a server share round trips.
// A server that does not respond costs a caller one timeout. After that, requests fail at once
// until it responds to a probe.
package oldfleet
