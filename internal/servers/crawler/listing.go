package crawler

import (
	"bytes"
	"cmp"
	"errors"
	"net/url"
	"strconv"
)

// Command asks for a listing. It walks the hash table, because a walk of the LRU lists skips items that are used meanwhile.
// memcached has it since 1.6.9.
const Command = "lru_crawler metadump hash"

// maxKey is the length of the longest key, in bytes.
const maxKey = 250

// ErrNoListing means that a line is no part of a listing. Usually it is the server's refusal.
var ErrNoListing = errors.New("the server does not list its keys")

// Item is an entry of a listing.
type Item struct {
	Key  []byte
	Size uint32 // in bytes, with the key and the server's overhead
}

// Parse reads one line of the response to [Command], without its line end. If the line describes an item, Parse passes
// that to each, which may keep it. more reports whether further lines follow. The error is [ErrNoListing], or wraps [ErrBusy].
func Parse(line []byte, each func(Item)) (more bool, err error) {
	switch string(line) {
	case "OK": // the first line, since memcached 1.6.43
		return true, nil
	case "END":
		return false, nil
	}
	it, ok := parseItem(line)
	if !ok {
		return false, cmp.Or(Busy(string(line)), ErrNoListing)
	}
	each(it)
	return true, nil
}

// parseItem parses a line such as
//
//	key=a%20key exp=-1 la=1700000000 cas=1 fetch=no cls=1 size=63
//
// The other fields differ between releases of memcached.
func parseItem(line []byte) (it Item, ok bool) {
	first, fields, _ := bytes.Cut(line, []byte{' '})
	escaped, ok := bytes.CutPrefix(first, []byte("key="))
	if !ok {
		return Item{}, false
	}
	key, err := url.PathUnescape(string(escaped))
	if err != nil || key == "" || len(key) > maxKey {
		return Item{}, false
	}
	for field := range bytes.SplitSeq(fields, []byte{' '}) {
		if digits, ok := bytes.CutPrefix(field, []byte("size=")); ok {
			size, err := strconv.ParseUint(string(digits), 10, 32)
			return Item{Key: []byte(key), Size: uint32(size)}, err == nil
		}
	}
	return Item{}, false
}
