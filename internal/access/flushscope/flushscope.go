// Package flushscope has the options for flushes of a listen address or a user. With flush-prefix, either names the
// prefixes that its flush_all covers. Package server executes such a flush_all as a flush of each prefix.
package flushscope

import (
	"fmt"
	"slices"
	"strings"

	"github.com/attunekv/attune"
)

const (
	// Option is the name of the option. It is repeated for each prefix.
	Option = "flush-prefix"
	// ByDelete is the option with which a delete of [attune.FlushKey] and a prefix flushes that prefix. It takes no value.
	// Without it such a delete is refused, as a visitor of the application may have chosen the key.
	ByDelete = "flush-by-delete"
	// maxPrefixes bounds the writes that one flush_all causes in a shard.
	maxPrefixes = 64
)

// Scope lists prefixes. The empty Scope covers all keys.
type Scope []string

// Add adds the value of an option.
func (s *Scope) Add(prefix string) error {
	if prefix == "" || len(prefix) > attune.MaxPrefix || strings.ContainsFunc(prefix, func(c rune) bool { return c <= ' ' }) {
		return fmt.Errorf("%s: want 1 to %d bytes without blanks and control characters", Option, attune.MaxPrefix)
	}
	// With one of these mistakes, flush_all would answer OK and remove nothing.
	if strings.ContainsAny(prefix, `*,"'“”‘’`) {
		return fmt.Errorf("%s: want no stars, commas and quotes: repeat the option for each prefix", Option)
	}
	if len(*s) == maxPrefixes {
		return fmt.Errorf("%s: want at most %d", Option, maxPrefixes)
	}
	*s = append(*s, prefix)
	return nil
}

// Mistake returns a warning if a prefix looks like a list, a pattern or an escape, and otherwise "". Keys may begin like
// that, so it is no error. The text has no prefix, as that may come from a file of passwords.
func (s Scope) Mistake() string {
	for _, prefix := range s {
		if i := strings.IndexAny(prefix, "&;|+=?%^$\\[(<`"); i >= 0 {
			return fmt.Sprintf("%s is taken literally, with its %c: if keys do not begin like that, repeat the option for each plain prefix", Option, prefix[i])
		}
	}
	return ""
}

func (s Scope) covers(key string) bool {
	return len(s) == 0 || slices.ContainsFunc(s, func(prefix string) bool { return strings.HasPrefix(key, prefix) })
}

// Intersect returns the scope of the keys that both s and other cover. ok is false if there are none.
func (s Scope) Intersect(other Scope) (both Scope, ok bool) {
	all := slices.Concat(s, other)
	for _, prefix := range all {
		if s.covers(prefix) && other.covers(prefix) && !slices.Contains(both, prefix) {
			both = append(both, prefix)
		}
	}
	return both, len(both) > 0 || len(all) == 0
}
