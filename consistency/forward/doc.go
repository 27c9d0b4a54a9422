// Package forward has requests executed by another controller, each at most once. What requests
// and their answers are about is up to the engines, and so is to whom they are sent.
//
// The sender gives each request a number that it never uses again. Its [Sender] keeps the request
// until there is an answer; without one the outcome is unknown. The [Receiver] recognizes
// duplicates by the numbers, and rejects what arrives when the sender has given up. An answer may
// be lost with its connection, so the sender asks for those that are overdue, and the receiver
// repeats them, or states that a request never arrived: then it will not be executed, and may be
// sent again.
//
// Neither side has a goroutine, a clock or a network. frame.go has the encoding.
package forward
