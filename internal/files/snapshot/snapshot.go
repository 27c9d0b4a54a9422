package snapshot

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
)

// format is the format that this release writes, and the only one that it reads.
const format = 1

// magic is the beginning of a file.
const (
	magic     = "attune snapshot "
	firstLine = magic + "1\n"
)

// Kinds of blocks.
const (
	kindHeader  = 'h'
	kindRecords = 'r'
	kindEnd     = 'e'
	kindFailed  = 'x'
)

const (
	// blockSize is the target size of a block of records, in bytes. A block is larger only if it has a single record.
	blockSize = 64 << 10
	maxText   = 64 << 10 // the largest block of any other kind
	// MaxKey and MaxValue are the longest key and value of a record, in bytes.
	MaxKey   = 250
	MaxValue = 128 << 20

	headLen  = 5                 // the head of a block: kind and length
	sumLen   = 4                 // the checksum of a block
	fixedLen = 1 + 1 + 4 + 8 + 4 // a record without its key and value
	maxBlock = blockSize + fixedLen + MaxKey + MaxValue
)

// States of an item.
const (
	stateStale  = 1 << 0
	stateLeased = 1 << 1
)

var (
	le         = binary.LittleEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// Sentinel errors of a Reader. They are wrapped with the position in the file and the reason.
var (
	// ErrNone is returned if the input does not begin like a snapshot.
	ErrNone = errors.New("not a snapshot of attune")
	// ErrFormat is returned for a snapshot of another format. It can be read by a release of
	// attune about as old, or as new, as the one that wrote it.
	ErrFormat = errors.New("a snapshot of another format")
	// ErrCorrupt is returned for invalid or damaged data. The rest of the file cannot be used.
	ErrCorrupt = errors.New("damaged")
	// ErrCutOff is returned for a truncated file.
	ErrCutOff = errors.New("truncated")
	// ErrFailed is returned for a file whose writer failed, with the reason.
	ErrFailed = errors.New("was not completed")
)

// Header describes the origin of a snapshot.
type Header struct {
	Node  string `json:"node"`  // controller that saved it
	Level string `json:"level"` // its consistency level
	// Clock and Time are the moment of the snapshot by the clock of the cluster, and by the
	// wall clock of the controller, in Unix milliseconds.
	Clock    int64  `json:"clock"`
	Time     int64  `json:"time"`
	Software string `json:"software"` // release of attune
}

// Left returns how many milliseconds remain until an item expires. now is in Unix milliseconds by the wall clock of
// this machine. Left assumes that this clock and the wall clock of the controller that saved the snapshot are right.
// The result is 0 or less for an expired item. The item must have an expiry.
func (h *Header) Left(rec *Record, now int64) int64 {
	return rec.Expires - h.Clock - (now - h.Time)
}

// Summary is the end of a snapshot.
type Summary struct {
	Records int64 `json:"records"`
	// Missing is the number of items in the index whose bytes neither the controller nor its
	// peers had: they are not in the snapshot. With an external backend it is an estimate.
	Missing int64 `json:"missing"`
}

// Record is an item.
type Record struct {
	Key, Value []byte
	Flags      uint32
	Expires    int64 // Unix milliseconds by the clock of the cluster; 0 is never
	Stale      bool  // invalidated: served, and marked as stale
	Leased     bool  // a client has the task to refresh it
}
