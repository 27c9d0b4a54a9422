package kvadapter

import (
	"strings"

	"github.com/attunekv/attune/kvadapter/internal/pebble"
)

const (
	// LeastSize is the smallest option size of a pebble URL in bytes: 64 MiB.
	LeastSize = pebble.LeastSize
	// LeastShardSize is the smallest part of that size for a shard: 16 MiB.
	LeastShardSize = pebble.LeastShardSize
)

// DiskOverhead is what an item counts against [Bounded.Capacity] besides its key and value, in bytes.
const DiskOverhead = pebble.DiskOverhead

// PebbleDir returns the directory that a backend's URL names, and how many bytes are to be left free on its disk.
// Engines should reject writes below that reserve; Put fails below three quarters of it. dir is "" if spec is not a
// valid pebble URL.
func PebbleDir(spec string) (dir string, reserve uint64) {
	u, ok := asPebble(spec)
	if !ok {
		return "", 0
	}
	return u.Dir(), u.Reserve()
}

// PebbleMemory returns the bytes that a backend takes for its cache and memtables, which Pebble counts against the
// cache. It returns 0 if spec is not a valid pebble URL.
func PebbleMemory(spec string) int64 {
	u, ok := asPebble(spec)
	if !ok {
		return 0
	}
	return u.Memory()
}

// PebbleSize returns the option size of a backend's URL in bytes, or 0 if it has none.
func PebbleSize(spec string) int64 {
	u, _ := asPebble(spec)
	return u.Size()
}

// PebbleCapacity returns the [Bounded.Capacity] of all stores of a pebble URL together, in bytes, if each has the given
// share of its size. It is 0 if the URL has no size.
func PebbleCapacity(spec string, share float64) int64 {
	u, _ := asPebble(spec)
	return u.Capacity(share)
}

// asPebble parses the URL of a backend. ok is false if spec is not a valid pebble URL.
func asPebble(spec string) (u pebble.URL, ok bool) {
	rest, ok := strings.CutPrefix(spec, "pebble://")
	u, err := pebble.ParseURL(rest)
	if !ok || err != nil {
		return pebble.URL{}, false
	}
	return u, true
}

// PebbleOpenFiles returns how many files the stores of one backend keep open together, in a process that
// may have limit descriptors.
func PebbleOpenFiles(limit int) int { return pebble.OpenFiles(limit) }

// EachSalvaged calls fn with the records in all tables below dir, the directory of a pebble URL. That includes
// damaged stores that were moved aside there. It needs no manifest and changes nothing, so the store may be in use.
// fn may receive several records of a key, in any order; the newest is among them. Key and value are valid until fn
// returns. missing describes, for each damaged table, how much cannot be read. The error is fn's error or a read
// error.
func EachSalvaged(dir string, fn func(text []byte, rec Record) error) (missing []string, err error) {
	return pebble.EachSalvaged(dir, fn)
}
