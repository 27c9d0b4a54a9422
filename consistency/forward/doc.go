// Package forward executes requests on another controller, each at most once. The
// engines define their content and choose the receiver.
//
// The sender gives each request a number that it never uses again. Its [Sender] keeps the request until there is an
// answer; without an answer the outcome is unknown. The [Receiver] recognizes duplicates by the numbers, and rejects
// requests that arrive after the sender has given up. An answer may be lost with its connection, so the sender asks
// for overdue answers. The receiver repeats them, or reports that a request never arrived. Such a request will not be
// executed, and may be sent again.
//
// Neither sender.go nor receiver.go has a goroutine, clock or network. frame.go has the encoding.
package forward
