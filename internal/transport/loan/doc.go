// Package loan lets proxies answer linearizable gets from copies of their own. The leader of a shard lends items that have
// rested for a while, and recalls the copies before it changes them. This package has the leader's side, and the messages. The proxy's
// side is proxy/cache, and docs/design/loans.md has the reasons.
//
//	message.go   what a proxy and a controller say to each other
//	pipe.go      their connection, on which messages arrive in the order in which they were queued
//	ledger.go    which proxy has which copy, and whether a write may go on
//	borrower.go  the proxies of a controller, and how long each may delay writes
//
// A proxy uses a copy only during a sublease, which is a part of the leader's read lease. A recall ends when the proxy confirms
// it, or when the sublease ends that the proxy had at that time. Any later sublease follows the recall in the pipe. So copies
// outlast a lapsed sublease, and no proxy can make a write wait for more than one.
//
// # Example
//
// Clients of a proxy read "menu" three times within two seconds, so the proxy sends Want. The leader has not changed the item in
// that time, and sends Copy. The next get of "menu" goes to a controller, and causes a Renew. From its Grant on, gets are local.
// Then a set of "menu" reaches the leader, which sends Drop, and decides other writes meanwhile. After Confirm it decides the set.
package loan

import "time"

const (
	// Rest is the least time over which a proxy must have read a key before it asks for it.
	Rest = time.Second
	// LeastQuiet is the least time without a write of a key before the leader lends it, whatever a proxy asks for. An item
	// with less time to live is not lent either.
	LeastQuiet = Rest / 2
	// Longest is the time after which a copy is given up, by the leader's clock.
	Longest = 10 * time.Minute
	// MaxValue is the size of the largest value that is lent, in bytes. A recall may have to wait for such a value in its pipe.
	MaxValue = 256 << 10
)

// WithMargin returns how long a controller must wait for a time that another machine measures. While that machine's clock advances
// by 100 ms, the controller's may advance by 120: chrony slews a clock by up to a twelfth, so two machines that it corrects in
// opposite directions differ by 18 %.
func WithMargin(d time.Duration) time.Duration { return d + d/5 }

// withoutMargin is the inverse of WithMargin.
func withoutMargin(d time.Duration) time.Duration { return d - d/6 }
