// Package transfer copies the state of a replica while it is in use: to a peer, to disk for a restart, or to a user's file.
//
// A new replica gets its state in two steps. First a peer takes an [IndexSnapshot] at a position of its log, and sends
// it. The new replica reads it into a [Prepared], replaces its index by that in one step, and applies the log from there.
// [Transfer.Install] does both.
//
// Then the values follow, by [Transfer.Export] and [Transfer.Import]. They may be newer than the snapshot: versions that
// the index does not name yet are skipped, as the log delivers them. Once the new replica has imported a whole export,
// and applied the log up to the peer's position at the end of that export, it has all values that the peer had.
//
// The state for a restart has the same two parts: see [IndexSnapshot.WriteState]. install.go and stream.go describe their
// formats, and salvage.go reads what damage has left of them.
//
// No log follows a user's file. So a [Save] has the values of one moment, too, and copies each before it is replaced.
package transfer
