package top

import (
	"fmt"
	"iter"
	"net"
	"strings"
	"unicode"
	"unicode/utf8"
)

// printable returns text that is safe in a terminal. Each byte of an unprintable character becomes \xNN, and so does a
// backslash before an x, so that the original can be restored.
func printable(raw string) string {
	var b strings.Builder
	for raw != "" {
		r, size := utf8.DecodeRuneInString(raw)
		if r != utf8.RuneError && unicode.IsPrint(r) && !strings.HasPrefix(raw, `\x`) {
			b.WriteString(raw[:size])
		} else {
			for _, c := range []byte(raw[:size]) {
				fmt.Fprintf(&b, `\x%02x`, c)
			}
		}
		raw = raw[size:]
	}
	return b.String()
}

// hostOf returns the address of a client without its port. For a client of a Unix socket it returns "local".
func hostOf(address string) string {
	if host, _, err := net.SplitHostPort(address); err == nil {
		return host
	}
	return "local"
}

const (
	// A prefix has at most maxDepth separators, and maxPrefix bytes.
	maxDepth  = 4
	maxPrefix = 64
)

var isSeparator = [256]bool{':': true, '/': true, '|': true, '.': true, '_': true, '-': true, '#': true}

// prefixEnds yields the lengths of the prefixes of a key, the shortest first. Each ends with a separator.
func prefixEnds[T string | []byte](key T) iter.Seq[int] {
	return func(yield func(int) bool) {
		depth := 0
		for i := 0; i < len(key) && depth < maxDepth; i++ {
			if !isSeparator[key[i]] {
				continue
			}
			depth++
			if !yield(i + 1) {
				return
			}
		}
	}
}

// stem returns the longest prefix of a key.
func stem(key []byte) []byte {
	longest := 0
	for end := range prefixEnds(key[:min(len(key), maxPrefix)]) {
		longest = end
	}
	return key[:longest]
}
