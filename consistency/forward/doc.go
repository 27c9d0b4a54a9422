// Package forward executes requests on another controller, each at most once. The
// engines define their content and choose the receiver.
//
// The sender gives each request a number that it never uses again. Its [Sender] keeps the request
// until there is an answer; without one the outcome is unknown. The [Receiver] recognizes
// duplicates by the numbers, and rejects what arrives when the sender has given up. An answer may
// be lost with its connection, so the sender asks for those that are overdue, and the receiver
// repeats them, or states that a request never arrived: then it will not be executed, and may be
// sent again.
//
// Neither sender.go nor receiver.go has a goroutine, clock or network. frame.go has the encoding.
package forward
