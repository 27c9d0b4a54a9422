// Package login checks the names and passwords of clients against auth-file. It delays those who guess, counts the
// results, and notices whose logins keep failing.
//
// [Logins.Quick] never waits, so an event loop may call it. If it is not sure, [Logins.Check] decides, which may take seconds.
package login
