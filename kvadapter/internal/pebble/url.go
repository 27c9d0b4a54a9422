package pebble

import (
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/attunekv/attune/internal/files/userinput"
	"github.com/attunekv/attune/internal/resource/diskspace"
)

const (
	// StoreDir is the name of the store's directory inside the directory of the URL.
	StoreDir = "bytes"
	// pebbleCache is the default cache size, in bytes.
	pebbleCache = 64 << 20
	// pebbleReserve is the minimum reserve: a blocked write resumes with that much free space, and
	// must make progress.
	pebbleReserve = 16 << 20
	// LeastSize is the smallest option size, and LeastShardSize the smallest part of it for a shard, in bytes.
	LeastSize      = 64 << 20
	LeastShardSize = 16 << 20
)

// URL is a parsed pebble URL.
type URL struct {
	dir            string
	cache, reserve int64
	size           int64            // limit for all files, in bytes; 0 is no limit
	shares         int64            // number of stores that share memory and size; 0 means 1
	compactions    *compactionSlots // of those stores; nil for a single one
	shared         *Shared          // nil gives the store a cache of its own
	disk           *diskspace.Watch // may be nil
}

// cacheSize returns the bytes of the cache of all stores.
func (u URL) cacheSize() int64 { return max(u.cache, pebbleMinMemory) }

// Dir returns the directory that the URL names.
func (u URL) Dir() string { return filepath.Dir(u.dir) }

// Reserve returns how many bytes are to be left free on the disk.
func (u URL) Reserve() uint64 { return uint64(u.reserve) }

// Size returns the limit for all files in bytes, or 0 if there is none.
func (u URL) Size() int64 { return u.size }

// Memory returns the bytes for the cache and the memtables, which Pebble counts against the cache.
func (u URL) Memory() int64 { return max(u.cache, MemTableBytes) }

// ParseURL parses the path and the optional settings that follow pebble://:
//
//	pebble:///dir[?size=500GiB&cache=64MiB&reserve=128MiB]
//
// size bounds the files; cache is the size of the block cache; reserve is the disk space to leave free (at least
// 16MiB): with less than three quarters of it, Put fails.
func ParseURL(rest string) (o URL, err error) {
	path, query, _ := strings.Cut(rest, "?")
	o = URL{cache: pebbleCache, reserve: diskspace.Reserve}
	if !filepath.IsAbs(path) {
		return o, errors.New("want the absolute path of a directory, such as pebble:///var/lib/attune")
	}
	o.dir = filepath.Join(filepath.Clean(path), StoreDir)
	values, err := url.ParseQuery(query)
	if err != nil {
		return o, err
	}
	for name, vs := range values {
		if len(vs) != 1 {
			return o, fmt.Errorf("option %q is given %d times", name, len(vs))
		}
		size, err := parseSize(vs[0])
		if err != nil {
			return o, fmt.Errorf("option %s: %w", name, err)
		}
		switch name {
		case "size":
			o.size = size
			if size < LeastSize {
				return o, fmt.Errorf("option size: want at least 64MiB, have %q", vs[0])
			}
		case "cache":
			o.cache = size
			if size < 1<<20 {
				return o, fmt.Errorf("option cache: want at least 1MiB, have %q", vs[0])
			}
		case "reserve":
			o.reserve = size
			if size < pebbleReserve {
				return o, fmt.Errorf("option reserve: want at least 16MiB, have %q", vs[0])
			}
		default:
			return o, fmt.Errorf("no option is called %q: choose size, cache or reserve", name)
		}
	}
	return o, nil
}

// parseSize parses a number of bytes, with or without a unit.
func parseSize(s string) (int64, error) {
	n, err := userinput.Size(s)
	if err == nil && n > 1<<50 {
		err = strconv.ErrRange
	}
	return n, err
}
