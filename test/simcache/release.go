package simcache

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// This file has what differs between the releases of memcached.

// latest is the release that a server imitates by default.
const latest = "1.6.47"

// Releases has a release for each combination of the differences that a server imitates, apart from 1.5.
var Releases = []string{"1.6.9", "1.6.12", "1.6.14", "1.6.18", latest}

// before reports whether the server imitates a release before 1.6.patch.
func (o *Options) before(patch int) bool {
	var minor, own int
	if _, err := fmt.Sscanf(cmp.Or(o.Release, latest), "1.%d.%d", &minor, &own); err != nil {
		panic(err)
	}
	return minor < 6 || own < patch
}

// sizeOfSet returns the size of the value of an ms, or "" if the release does not find it, and so takes the value for commands.
func (o *Options) sizeOfSet(word string) string {
	size, isFlag := strings.CutPrefix(word, "S")
	if isFlag != o.before(10) || o.before(0) {
		return ""
	}
	return size
}

// rejection returns the error with which the release responds to a meta command, or "".
func (o *Options) rejection(command string, args []string, value []byte) string {
	switch {
	case o.before(0): // the real one has another syntax
		return "ERROR"
	case command == "ms" && value == nil, command == "mg" && len(args) == 1 && o.before(18):
		return "CLIENT_ERROR bad command line format"
	case o.before(10) && slices.Contains(args[1:], "b"):
		return "CLIENT_ERROR invalid flag"
	}
	return ""
}

// respell returns the response to a meta command as the release sends it.
func (o *Options) respell(response string) string {
	if rest, ok := strings.CutPrefix(response, "HD"); ok && o.before(10) {
		return "OK" + rest
	}
	return response
}

// expiry returns when an item with some exptime expires, as item.expires. Before 1.6.47, only the lower 32 bits count.
func (o *Options) expiry(exptime string) int64 {
	if o.before(47) {
		return expiry(int64(int32(number(exptime))))
	}
	return expiry(number(exptime))
}

// casOfDelete returns the cas with which an md compares that of the item.
func (o *Options) casOfDelete(word string) string {
	if o.before(13) {
		return "0"
	}
	return word
}
