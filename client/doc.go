// Package client is a Go client for attune: the whole API of gomemcache, on connections to one
// controller, with failover to the next one.
//
//	c := client.New("10.0.0.1:8000", "10.0.0.2:8000", "10.0.0.3:8000")
//	err := c.Set(&memcache.Item{Key: "greeting", Value: []byte("hello")})
//
// Memcache clients normally distribute keys over their servers, as each server has a part of
// the keys. Every controller of an attune cluster serves all keys, so distribution is not
// needed. It would also cost the session guarantees of the levels causal and sequential, which
// apply to the connections of one controller.
//
// # Parts
//
//   - [Client] embeds *memcache.Client, and repeats operations that can be repeated safely.
//   - controllers is gomemcache's ServerSelector, and the only address that it returns. It tracks
//     the current controller.
//   - conn is a pooled connection. It is bound to a controller per request, not for its
//     lifetime: between two requests it switches to the current controller, and reconnects if
//     its server closed it meanwhile (a restart, an idle timeout), so that no request fails on
//     a dead connection.
//   - [Client.Raw] sends requests that gomemcache does not support: meta commands, stats,
//     version.
//
// # TLS and logins
//
// An address with tls: in front uses TLS, and Access has the credentials:
//
//	c := client.New("tls:10.0.0.1:11212", "tls:10.0.0.2:11212")
//	c.Access.User, c.Access.Password = "shop", password
//
// If the login is missing or wrong, operations return a [LoginError]. They were not
// executed, and no other controller is tried.
//
// # Failover
//
// The first controller is used until a dial, a read or a write fails or takes longer than
// Timeout, or the controller rejects a command because it cannot serve. Then the client switches
// to the next one in the list, and after the last to the first. It does not switch back when a
// controller returns, as that would double the number of switches per restart. List the nearest
// controller first; processes that should share the load list them in different orders.
//
// The error of an operation shows whether it may have been executed:
//
//   - [ErrUnreachable]: no controller accepted a connection. Nothing was sent. Every controller
//     was tried once, for at most Timeout each.
//   - [LostError]: the connection broke, or Timeout passed, after the request was started. The
//     outcome of a write is unknown, and it is never repeated: a second incr would count twice.
//     Get and GetMulti are repeated, at most once per controller.
//   - a SERVER_ERROR (see [ErrorLine]) such as not ready or no quorum: the operation was not
//     executed. Any operation except Raw has then been tried once on every controller, and the
//     error is the response of the last one. docs/reference/errors.md lists these errors.
//   - any other SERVER_ERROR: unless that list says otherwise, the outcome of a write is
//     unknown. A read has been tried on the other controllers. After a write the
//     controller stays the current one, as it is alive and responds with a reason.
//
// So an orderly stop of a controller fails no operation: until it closes a connection, it
// rejects late commands instead of ignoring them.
//
// # Example
//
// Set requests an address from the selector, which has only one, and takes an idle connection
// from gomemcache's pool, or dials through [Client.DialContext], which tries each controller in
// turn. The first Write checks that the connection belongs to the current controller and is
// open, and else dials again. Nothing was sent yet, so that is safe for any operation. The
// response is read, and the connection returns to the pool.
package client
