// Package disk is the data directory of an engine, so that the engine continues after a restart. A
// [Log] has its identity, a state, and the records appended since. What a state and its records contain
// is the engine's business: raftlog is one user, journal the other.
//
// Its parts:
//
//	log.go       Log: OpenLog, Start, Append, SaveState, LoadState, Replay, Close
//	recover.go   whether a directory is complete, and setting it aside if not
//	identity.go  the identity file, under which conditions the directory is valid, and how the
//	             formats of the two engines differ
//	segment.go   segments: appending and reading records
//	state.go     states: writing and reading them
//	content.go   the beginning of the states of both engines
//	salvage.go   reading the intact parts of a damaged directory
//	supersede.go the directory of a controller with several shards
//	record.go    the format of records in all files
//	files*.go    the lock, and all changes of the directory
//	disktest/    crashes and damage, for the tests of this package and of the engines
//
// A directory is valid only as a whole: if anything is missing or damaged, it is set aside, and the
// engine begins under a new ID. An engine that continued under its old one could contradict what it
// has acknowledged, or sent to its peers.
//
// # Files
//
//	lock          held by the process that uses the directory
//	identity      the identity; a nonce that all other files contain; the conditions under
//	              which they are valid (Sync), and their boot; identity-copy is for salvage
//	log-NUMBER    segments of records; another is begun after 64 MiB
//	state-NUMBER  the state with all records before NUMBER; normally one
//	corrupt-TIME  damaged files, set aside; unproven-TIME: possibly incomplete ones
//	takeover      names the directory set aside, until it is replaced
//	outdated      marks the directory as an older copy
//
// A NUMBER has 16 hexadecimal digits. Segments of a Raft log are counted from 1, and its states have the
// index of their last entry. In a journal both are positions: bytes of records ever appended, over all
// segments and without their heads; so each segment begins where the one before ends.
//
// Each file is a sequence of records; numbers are little endian:
//
//	4  length of the payload, at least 1
//	4  CRC-32C of the payload
//	1  type
//	4  CRC-32C of the nine bytes before, begun with the nonce, the file and the offset
//	   payload
//
// The second checksum locates the records of a damaged file, and is valid only at the record's
// position. The payloads:
//
//	identity  1 format; 8 nonce; 1 sync; of a journal: 1 closed, 8 position of the end;
//	          string boot; 8 id; 16 cluster; 4 generation; 8 seed; string name.
//	          A closed Raft log has sync Always, and "sealed at END" as its boot: END is the
//	          number of the newest segment times 2^32, and its length
//	segment   head   8 nonce; 8 NUMBER; the engine's own
//	          then   the engine's own
//	state     head   8 nonce; the engine's own
//	          chunk  one Write of SaveState's write, or 256 KiB of it
//	          end    8 length of all chunks
//
// A string is 1 length and its bytes.
//
// # A bad record
//
// At the end of the newest segment it is an Append that was interrupted by the end of the process or
// the machine. It was not acknowledged, so it is removed. With [OS] the machine still runs, and an
// interrupted write can only be short. With [Always] the record may contain anything, as sectors are
// written in any order; but the next Append waits for the sync, so there is nothing behind it.
// Anywhere else a bad record is damage, and the files are moved to corrupt-TIME. Damage to the last
// record alone, under Always, after a crash, cannot be distinguished from an interrupted Append. In a
// directory that was closed, a bad record at the end is damage, too.
//
// # Close
//
// Close syncs everything and writes the end of the log into the identity file. So an orderly shutdown of
// the machine loses nothing with [OS], although the next boot has another id. Release 2b70598 takes a
// closed Raft log for one of [Always], and may continue behind that end.
package disk
