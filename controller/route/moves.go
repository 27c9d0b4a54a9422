package route

import (
	"slices"
	"strings"
	"time"

	"github.com/attunekv/attune/consistency/placement"
)

// moves tells when this controller has learned that keys have moved to their present shards. A key belongs to the longest
// prefix that it has. There is at most one entry for each prefix that a keyspace has had. The zero value knows of no move.
type moves struct {
	byPrefix []move // longer prefixes come first
	latest   time.Time
}

type move struct {
	prefix string
	at     time.Time
}

// of returns the time of the last move of a key.
func (all moves) of(key string) time.Time {
	for _, m := range all.byPrefix {
		if strings.HasPrefix(key, m.prefix) {
			return m.at
		}
	}
	return time.Time{}
}

// after returns the moves after the map next has replaced was, which is nil at the start.
func (all moves) after(was, next *placement.Map, now time.Time) moves {
	switch {
	case was == nil || mayHaveMissedAMigration(was, next):
		return moves{byPrefix: []move{{"", now}}, latest: now}
	case was.Version == next.Version:
		return all
	}
	var prefixes []string
	for _, m := range all.byPrefix {
		prefixes = append(prefixes, m.prefix)
	}
	for _, s := range slices.Concat(was.Spaces, next.Spaces) {
		prefixes = append(prefixes, s.Prefix)
	}
	slices.Sort(prefixes)
	result := moves{latest: all.latest}
	for _, prefix := range slices.Backward(slices.Compact(prefixes)) {
		at := all.of(prefix)
		// A keyspace gets new shard numbers whenever its keys are divided in another way.
		// Each piece of such a change counts as a move of all keys of the keyspace.
		if a, b := was.Spaces.Newest(prefix), next.Spaces.Newest(prefix); a.First != b.First || a.Moved != b.Moved {
			at, result.latest = now, now
		}
		result.byPrefix = append(result.byPrefix, move{prefix, at})
	}
	return result
}

// mayHaveMissedAMigration reports whether keys may have left their shards between two maps, and returned. They need new shards
// for that, and two changes of the keyspaces.
func mayHaveMissedAMigration(was, next *placement.Map) bool {
	isAtMostOneChange := next.Version == was.Version || next.Version == was.Version+1
	hasNewShards := was.Migration != nil || len(next.Shards) != len(was.Shards)
	return hasNewShards && !isAtMostOneChange
}
