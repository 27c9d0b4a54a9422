package kvadapter

import "strings"

// PebbleMemTableBytes is the most memory that the memtables of one store take, or those of up to 16 shards.
const PebbleMemTableBytes = pebbleMemTables * pebbleMemTable

// PebbleMemory returns the bytes that a backend takes for its cache and memtables, which Pebble counts against the
// cache. It returns 0 if spec is not a valid pebble URL.
func PebbleMemory(spec string) int64 {
	o, ok := asPebble(spec)
	if !ok {
		return 0
	}
	return max(o.cache, PebbleMemTableBytes)
}

// PebbleSize returns the option size of a backend's URL in bytes, or 0 if it has none.
func PebbleSize(spec string) int64 {
	o, _ := asPebble(spec)
	return o.size
}

// asPebble parses the URL of a backend. ok is false if spec is not a valid pebble URL.
func asPebble(spec string) (o pebbleURL, ok bool) {
	rest, ok := strings.CutPrefix(spec, "pebble://")
	o, err := parsePebble(rest)
	if !ok || err != nil {
		return pebbleURL{}, false
	}
	return o, true
}

// PebbleOpenFiles returns how many files the stores of one backend keep open together, in a process that
// may have limit descriptors.
func PebbleOpenFiles(limit int) int { return limit / 8 }
