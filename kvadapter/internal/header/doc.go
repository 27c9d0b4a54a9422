// Package header encodes the 16 bytes that begin each record on a memcached or Valkey server. They are stored data,
// which other releases read. All numbers are little endian:
//
//	magic 2 | format 2 | generation 4 | version 8
//
// For a set, a backend calls [Append] and then appends the value. For a get, it passes the server's item to [Cut], and
// treats any format that it does not write as a miss. So a release may change the layout.
//
// There is no checksum: TCP and the servers keep bytes intact, and a foreign write is detected by the magic.
package header
