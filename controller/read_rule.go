package controller

import (
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/protocol"
)

// readRule is what a port or a request demands of a read, beyond its keyspace.
type readRule struct {
	level consistency.Level // with ruleLevel
	flags uint8
	after uint64        // a cas value that the result must not be older than; 0: none
	bound time.Duration // of the age of the replica; 0: none
}

const (
	ruleLevel = 1 << iota
	ruleAge   // the response is to have the age
	ruleMeta  // the response can have flags
)

// demands reports whether the rule makes a promise, which no fallback may break.
func (r *readRule) demands() bool { return r.flags&ruleLevel != 0 || r.after != 0 || r.bound != 0 }

// set sets an option, and reports whether there is one with that name.
func (r *readRule) set(name, value string) (known bool, err error) {
	switch strings.ToLower(name) {
	case "read":
		r.flags |= ruleLevel
		r.level, err = consistency.ParseLevel(value)
	case "max-staleness":
		if r.bound, err = time.ParseDuration(value); err != nil || r.bound < 0 {
			err = fmt.Errorf("max-staleness: want a duration such as 2s, have %q", value)
		}
		r.bound = max(r.bound, 1)
	case "after":
		if r.after, err = strconv.ParseUint(value, 10, 64); err != nil {
			err = fmt.Errorf("after: want a cas value, have %q", value)
		}
	case "age":
		r.flags |= ruleAge
	default:
		return false, nil
	}
	return true, err
}

// withHint returns the rule with the options of a P token. Unknown ones may be meant for a proxy, and
// are ignored, as memcached does.
func (r readRule) withHint(hint []byte) (readRule, error) {
	for option := range strings.SplitSeq(string(hint), ",") {
		name, value, _ := strings.Cut(option, "=")
		if _, err := r.set(name, value); err != nil {
			return r, err
		}
	}
	return r, nil
}

// checkHint rejects a request whose P token cannot be obeyed.
func checkHint(r *protocol.Request) {
	switch rule, err := (readRule{}).withHint(r.Hint); {
	case r.Kind != protocol.Op:
	case err != nil:
		r.RejectHint(err.Error())
	case rule.demands() && !isRead(&r.Op):
		r.RejectHint("with T this is a write, which has the level of its keyspace")
	}
}

// splitOptions splits an address of the setting listen from what follows its question mark.
func splitOptions(addr string) (bare, options string) {
	if i := strings.LastIndexByte(addr, '?'); i >= 0 && strings.Contains(addr[i:], "=") {
		return addr[:i], addr[i+1:]
	}
	return addr, ""
}

// portRule returns the rule of an address of the setting listen.
func portRule(addr string) (r readRule, err error) {
	_, options := splitOptions(addr)
	for option := range strings.SplitSeq(options, "&") {
		name, value, _ := strings.Cut(option, "=")
		if known, err := r.set(name, value); err != nil {
			return r, err
		} else if !known && option != "" || r.after != 0 || r.flags&ruleAge != 0 {
			return r, fmt.Errorf("an address has the options read and max-staleness, not %q", name)
		}
	}
	return r, nil
}

// rule returns the rule of command i of the batch.
func (s *session) rule(i int) readRule {
	if s.part != nil {
		return s.part.rules[i]
	}
	rule, r := s.port, &s.work.batch[i]
	if r.Hint != nil {
		rule, _ = rule.withHint(r.Hint) // it has passed checkHint
	}
	if r.Meta() {
		rule.flags |= ruleMeta
	}
	return rule
}

func appendRule(b []byte, r *readRule) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(append(b, r.flags<<2|byte(r.level)), r.after), uint64(r.bound))
}

func (d *decoder) rule() readRule {
	first := d.uvarint()
	return readRule{consistency.Level(first & 3), uint8(first >> 2), d.uvarint(), time.Duration(d.uvarint())}
}
