// Package stat parses the lines with which memcache servers respond to the command stats.
package stat

import "strings"

// Parse splits a line such as "STAT evictions 12", without its line end. The value may be empty, or contain spaces.
// ok is false for any other line, such as "END" or an error.
func Parse[Line string | []byte](line Line) (name, value string, ok bool) {
	rest, ok := strings.CutPrefix(string(line), "STAT ")
	if !ok {
		return "", "", false
	}
	name, value, _ = strings.Cut(rest, " ")
	return name, value, true
}
