// Package keyspace describes keyspaces: sets of keys with a common prefix that have their own consistency level and
// limits. It parses and formats them in the notation that operators use:
//
//	lock: level=linearizable max-ttl=1m, thumb: level=eventual memory=60%
package keyspace

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/attunekv/attune/internal/files/userinput"
	"github.com/attunekv/attune/internal/servers/clienthash"
)

// Keyspace describes the keys that begin with Prefix and match no longer prefix in its [Table]. A zero field takes its
// value from the controller's setting, unless its comment says otherwise.
type Keyspace struct {
	Prefix   string `json:"prefix"`
	Level    string `json:"level,omitempty"`
	Backend  string `json:"backend,omitempty"` // a name, which each controller resolves
	Shards   int    `json:"shards,omitempty"`  // see [Table.Complete] and [Keyspace.ShardCount]
	Replicas int    `json:"replicas,omitempty"`
	Memory   int    `json:"memory,omitempty"` // see [Table.Share]
	Eviction string `json:"eviction,omitempty"`
	// TTL is the time to live of items that are stored without one, and MaxTTL is the longest time to live allowed. 0
	// means no default and no limit.
	TTL         time.Duration `json:"ttl,omitempty"`
	MaxTTL      time.Duration `json:"max_ttl,omitempty"`
	MaxItemSize int           `json:"max_item_size,omitempty"` // bytes
	ReadOnly    string        `json:"read_only,omitempty"`     // comma-separated user names; * is all clients
	FlushAll    string        `json:"flush_all,omitempty"`     // see [Keyspace.Exempt]
	Reads
	// ClientHashing, unless nil, divides the keys among the shards as clients divide them among their servers.
	ClientHashing *clienthash.Hashing `json:"client_hashing,omitempty"`
}

// Reads sets how stale a replica that serves reads may be, and what happens to a read if the replica is too stale.
type Reads struct {
	MaxStaleness time.Duration `json:"max_staleness,omitempty"` // 0: any age
	WhenBehind   string        `json:"when_behind,omitempty"`   // Ask, the default, or Refuse
	Fallback     string        `json:"fallback,omitempty"`      // Refuse, the default, Stale or Local
}

// Values of [Reads].
const (
	Ask    = "ask"    // the read waits until the replica has caught up with its peers
	Refuse = "refuse" // the read fails
	Stale  = "stale"  // the read is served if its protocol can mark the value as stale
	Local  = "local"  // the read is served from the local replica
)

// Or returns r with each zero field replaced by the same field of other.
func (r Reads) Or(other Reads) Reads {
	return Reads{cmp.Or(r.MaxStaleness, other.MaxStaleness), cmp.Or(r.WhenBehind, other.WhenBehind), cmp.Or(r.Fallback, other.Fallback)}
}

// Limits.
const (
	MaxShards    = 1024 // of all keyspaces together
	MinStaleness = 500 * time.Millisecond
	maxPrefix    = 200
	maxTTL       = 30 * 24 * time.Hour // memcache interprets a longer ttl as a unix time
)

// levels are the values of the option level.
var levels = []string{"linearizable", "sequential", "causal", "eventual"}

// Gossips reports whether replicas answer without a quorum: at causal and eventual.
func (k *Keyspace) Gossips() bool { return k.Level == "causal" || k.Level == "eventual" }

// Exempt reports whether flush_all spares the keyspace. The flush of a prefix never does.
func (k *Keyspace) Exempt() bool { return k.FlushAll != "" }

// ShardCount returns the number of shards. With ClientHashing, Shards is rounded up so that all servers have equally many.
func (k *Keyspace) ShardCount() int {
	if k.ClientHashing == nil {
		return k.Shards
	}
	return k.ShardsPerServer() * len(k.ClientHashing.Servers)
}

// ShardsPerServer returns how many shards each server of ClientHashing has. ClientHashing must not be nil.
func (k *Keyspace) ShardsPerServer() int { return (k.Shards-1)/len(k.ClientHashing.Servers) + 1 }

// Name returns the prefix as operators write it.
func (k *Keyspace) Name() string { return cmp.Or(k.Prefix, `""`) }

// MayWrite reports whether a user may change items; "" is a client without a login.
func (k *Keyspace) MayWrite(user string) bool {
	for name := range strings.SplitSeq(k.ReadOnly, ",") {
		if name == "*" || (name == user && name != "") {
			return false
		}
	}
	return true
}

// option reads and writes one field of a Keyspace as text. The empty text stands for the zero value of the field.
type option struct {
	name string
	get  func() string
	set  func(text string) error
}

// field returns the option for the field that at points to.
func field[T comparable](name string, at *T, format func(T) string, parse func(string) (T, error)) option {
	var zero T
	return option{name, func() string {
		if *at == zero {
			return ""
		}
		return format(*at)
	}, func(text string) (err error) {
		*at = zero
		if text != "" {
			*at, err = parse(text)
		}
		return err
	}}
}

// word returns an option whose value is one of choices, or any name if there are no choices.
func word(name string, at *string, choices ...string) option {
	return field(name, at, strings.Clone, func(text string) (string, error) {
		switch {
		case choices == nil && !plain(text):
			return "", fmt.Errorf("want a name, have %q", text)
		case choices == nil:
			return text, nil
		case !slices.Contains(choices, strings.ToLower(text)):
			return "", fmt.Errorf("want one of %s, have %q", strings.Join(choices, ", "), text)
		}
		return strings.ToLower(text), nil
	})
}

// number returns an option whose value is an integer from 1 to most, followed by unit.
func number(name string, at *int, most int, unit string) option {
	return field(name, at, func(n int) string { return strconv.Itoa(n) + unit }, func(text string) (int, error) {
		digits, ok := strings.CutSuffix(text, unit)
		if n, _ := strconv.Atoi(digits); ok && n >= 1 && n <= most {
			return n, nil
		}
		return 0, fmt.Errorf("want 1%s to %d%[1]s, have %[3]q", unit, most, text)
	})
}

// duration returns an option whose value is 0, or a duration from least to maxTTL.
func duration(name string, at *time.Duration, least time.Duration) option {
	return field(name, at, time.Duration.String, func(text string) (time.Duration, error) {
		d, err := userinput.Duration(text)
		inRange := least <= d && d <= maxTTL
		if err != nil || (d != 0 && !inRange) {
			return 0, fmt.Errorf("want a duration of %v to 720h, have %q", least, text)
		}
		return d, nil
	})
}

// ttl returns a duration option that also accepts a plain number of seconds, as in memcache commands.
func ttl(name string, at *time.Duration) option {
	o := duration(name, at, time.Second)
	setDuration := o.set
	o.set = func(text string) error {
		if _, err := strconv.Atoi(text); err == nil {
			text += "s"
		}
		return setDuration(text)
	}
	return o
}

func size(text string) (int, error) {
	n, err := userinput.Size(text)
	if err == nil && n > 1<<30 {
		return 0, fmt.Errorf("want at most 1GiB, have %q", text)
	}
	return int(n), err
}

func (r *Reads) options() []option {
	return []option{
		duration("max-staleness", &r.MaxStaleness, MinStaleness),
		word("when-behind", &r.WhenBehind, Ask, Refuse),
		word("fallback", &r.Fallback, Refuse, Stale, Local),
	}
}

func (k *Keyspace) options() []option {
	return append([]option{
		word("level", &k.Level, levels...),
		word("backend", &k.Backend),
		number("shards", &k.Shards, MaxShards, ""),
		number("replicas", &k.Replicas, 7, ""),
		number("memory", &k.Memory, 99, "%"),
		word("eviction", &k.Eviction, "adaptive", "lru", "none"),
		ttl("ttl", &k.TTL),
		ttl("max-ttl", &k.MaxTTL),
		field("max-item-size", &k.MaxItemSize, strconv.Itoa, size),
		word("read-only", &k.ReadOnly),
		word("flush-all", &k.FlushAll, "exempt"),
		field("client-hashing", &k.ClientHashing, (*clienthash.Hashing).String, clienthash.Parse),
	}, k.Reads.options()...)
}

func set(options []option, name, value string) error {
	var names []string
	for _, o := range options {
		names = append(names, o.name)
		if strings.EqualFold(o.name, name) {
			return o.set(value)
		}
	}
	return fmt.Errorf("unknown option: there are %s", strings.Join(names, ", "))
}

// Set sets the named option. The error does not repeat the name.
func (r *Reads) Set(name, value string) error { return set(r.options(), name, value) }

// Apply sets options, each written as name=value. An empty value resets the option to its default.
func (k *Keyspace) Apply(options ...string) error {
	for _, o := range options {
		name, value, ok := strings.Cut(o, "=")
		if !ok {
			return fmt.Errorf("keyspace %q: want name=value, or a comma and a blank before the next keyspace, have %q", k.Prefix, o)
		}
		if err := set(k.options(), name, value); err != nil {
			return fmt.Errorf("keyspace %q: %s: %w", k.Prefix, name, err)
		}
	}
	return nil
}

// plain reports whether text can be written as one word in the text of a [Table].
func plain(text string) bool {
	return len(text) <= maxPrefix && utf8.ValidString(text) && !strings.HasSuffix(text, ",") &&
		!strings.ContainsFunc(text, func(r rune) bool { return r == ' ' || r == '"' || !unicode.IsPrint(r) })
}

// Named returns a keyspace with the given prefix and no options. The prefix may be in double quotes.
func Named(prefix string) (Keyspace, error) {
	if n := len(prefix); n >= 2 && prefix[0] == '"' && prefix[n-1] == '"' {
		prefix = prefix[1 : n-1]
	}
	k := Keyspace{Prefix: prefix}
	if !plain(prefix) || slices.ContainsFunc(k.options(), func(o option) bool { return strings.HasPrefix(prefix, o.name+"=") }) {
		return k, fmt.Errorf("a keyspace begins with its prefix, of up to %d bytes without blanks and quotes, have %q", maxPrefix, prefix)
	}
	return k, nil
}

// Parse reads a prefix and its options, separated by blanks.
func Parse(spec string) (Keyspace, error) {
	words := strings.Fields(spec)
	if len(words) == 0 {
		return Keyspace{}, errors.New("want a prefix and options, such as lock: level=linearizable")
	}
	k, err := Named(words[0])
	if err == nil {
		err = k.Apply(words[1:]...)
	}
	return k, err
}

// String formats k in the notation that [Parse] reads. Clusters store checksums of this text, so it must not change.
func (k Keyspace) String() string {
	var text strings.Builder
	text.WriteString(k.Name())
	for _, o := range k.options() {
		if value := o.get(); value != "" {
			text.WriteString(" " + o.name + "=" + value)
		}
	}
	return text.String()
}
