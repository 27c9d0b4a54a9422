// Package pebble is the backend in files on this machine, through Pebble, a log-structured merge tree. [ParseURL] and
// [Open] give a [Store], which implements kvadapter.Syncer and the other interfaces of a disk. The stores of a
// controller's shards have one [Shared].
//
// A Put checks that the disk has space, and waits if the files are near the option size (bound.go). It encodes stamp,
// key and value under the hash of the key (record.go), and commits them to a memtable. There is no write-ahead log:
// the record is safe once Sync has flushed the memtable and stored a checksum of the list of files (seal.go). A Get
// looks the hash up, and compares the key.
//
// Damage costs only the records that it touches. events.go handles full disks and damaged tables while the store
// runs. If the list of files is damaged, Open reads all tables into a new store (salvage.go).
package pebble
