// Package raftlog is the storage of one member of a Raft group: its log, its vote, its identity,
// and with a directory also its state, so that it is the same member after a restart. It is a
// [raft.Storage].
//
// With a directory it is a [disk.Log]. Its parts:
//
//	log.go       Log: Open, Save, Install, SaveState, LoadState, Close
//	memory.go    the entries in memory, and the methods with which Raft reads them
//	recover.go   whether the entries and states on disk fit together
//	record.go    hard states and batches of entries as bytes
//	salvage.go   reading the intact parts of a damaged log
//
// The main rule: a process that cannot prove that it has its whole log is a new member, under a new
// id. A member that lost a vote or an entry and continues under its old id can lose acknowledged
// writes. So on any doubt [Log.Identity] returns false; the log is never guessed.
//
// # Files
//
// The files are those of package disk. Each Save writes one record, so it is atomic. These are the payloads that
// package disk does not define; a number is the size of a field in bytes:
//
//	segment   head    hard state; 8 index and 8 term of the last entry before
//	          batch   hard state; 4 count; 8 first index; entries: uvarint term;
//	                  1 type; uvarint length; data
//	          restart hard state; 8 index and 8 term of a snapshot that replaces all before
//	state     head    [raftpb.SnapshotMetadata]
//
// A hard state is term, vote and commit, of 8 bytes each.
//
// # A snapshot from a peer
//
// Such a snapshot restarts the log after a state that is not on the local disk yet. Install records that fact first.
// Until SaveState has written a state at least as new as the snapshot, a restarted process finds the state missing,
// and becomes a new member.
package raftlog
