package base

import (
	"errors"

	"github.com/attunekv/attune"
)

// Large is the size in bytes from which a value is passed without copying.
const Large = 32 << 10

// MaxKey is the longest key the memcache protocol has, in bytes.
const MaxKey = 250

// Stamp names the change that wrote a record: the generation of the cluster and
// the version. It distinguishes current bytes from stale ones.
type Stamp struct {
	Gen     uint32
	Version attune.Version
}

// Record is what a backend stores for a key.
type Record struct {
	Stamp Stamp
	Value []byte
}

// The errors of all backends. Package kvadapter says when each is returned.
var (
	ErrNotFound    = errors.New("no such record")
	ErrUnavailable = errors.New("backend unavailable")
	ErrTooLarge    = errors.New("value too large for the backend")
	ErrFull        = errors.New("backend is full")
	ErrThisKey     = errors.New("for this key")
	ErrNoStats     = errors.New("the server has no statistics")
)
