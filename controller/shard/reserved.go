package shard

import "bytes"

const (
	// Reserved is the key prefix of the controllers' internal items. Clients are denied such keys, and
	// listings omit these items.
	Reserved = "\x00attune "
	// VersionKey is written and deleted to learn or to raise the newest version of a shard.
	VersionKey = Reserved + "version"
)

// IsReserved reports whether a key belongs to an internal item.
func IsReserved(key []byte) bool { return bytes.HasPrefix(key, []byte(Reserved)) }
