package kvadapter

import "strings"

// PebbleMemory returns the bytes that a backend takes for its cache and memtables, which Pebble counts against
// the cache. It is 0 if the URL is not of that kind, or is invalid.
func PebbleMemory(spec string) int64 {
	rest, ok := strings.CutPrefix(spec, "pebble://")
	if !ok {
		return 0
	}
	o, err := parsePebble(rest)
	if err != nil {
		return 0
	}
	return max(o.cache, pebbleMemTables*pebbleMemTable)
}

// PebbleOpenFiles returns how many files the stores of one backend keep open together, in a process that
// may have limit descriptors.
func PebbleOpenFiles(limit int) int { return limit / 8 }
