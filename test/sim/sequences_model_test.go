package sim

import (
	"fmt"
	"slices"
	"strings"
)

// This file has the sequences of TestSimShortSequences, and what one memcached would make of them.

const longestSequence = 4

var (
	sequenceVerbs = []string{"set", "delete", "add", "touch", "incr", "flush"}
	// sideNames are the controllers that get the commands. The first is in the majority.
	sideNames = []string{"n1", "n3"}
)

// sideCommand is a command at one side of a partition.
type sideCommand struct{ verb, side string }

// sequence is the commands for one key, in the order of time.
type sequence []sideCommand

// shortSequences returns all sequences of two to longestSequence commands, the shorter ones first.
func shortSequences() []sequence {
	all := []sequence{nil}
	for i := 0; len(all[i]) < longestSequence; i++ {
		for _, verb := range sequenceVerbs {
			for _, side := range sideNames {
				all = append(all, append(slices.Clone(all[i]), sideCommand{verb, side}))
			}
		}
	}
	return slices.DeleteFunc(all, func(s sequence) bool { return len(s) < 2 })
}

func (s sequence) String() string {
	var words []string
	for _, c := range s {
		words = append(words, c.verb+"@"+c.side)
	}
	return strings.Join(words, " ")
}

// A value shows which commands have made it. Its first digit is the number of the set or add, counted from 1, or 9 for the
// value from before the partition. Each of the other digits is 1 if the command with that number has incremented it.
const (
	firstValue = 90000
	noValue    = 0
)

func storedAt(position int) int { return (position + 1) * 10000 }

func deltaAt(position int) int { return [longestSequence]int{1000, 100, 10, 1}[position] }

func storage(verb, key string, value int) string {
	return fmt.Sprintf("%s %s 0 0 5\r\n%d\r\n", verb, key, value)
}

// flushPrefix is the same for all sequences that flush at the same positions and sides.
func (s sequence) flushPrefix() string {
	prefix := []byte(strings.Repeat("-", longestSequence) + ":")
	for position, c := range s {
		if c.verb == "flush" {
			prefix[position] = c.side[1]
		}
	}
	return string(prefix)
}

// text returns a command in the text protocol.
func (s sequence) text(position int, key string) string {
	switch verb := s[position].verb; verb {
	case "set", "add":
		return storage(verb, key, storedAt(position))
	case "touch":
		return "touch " + key + " 9000\r\n"
	case "incr":
		return fmt.Sprintf("incr %s %d\r\n", key, deltaAt(position))
	case "flush":
		return "flush_prefix " + s.flushPrefix() + "\r\n"
	}
	return "delete " + key + "\r\n"
}

// after returns the value that a command leaves on one memcached.
func (s sequence) after(position, value int) int {
	switch verb := s[position].verb; {
	case verb == "set", verb == "add" && value == noValue:
		return storedAt(position)
	case verb == "incr" && value != noValue:
		return value + deltaAt(position)
	case verb == "delete", verb == "flush":
		return noValue
	}
	return value
}

// someOrderLeaves reports whether one memcached has a final value after some order of the commands that keeps the order
// within each side.
func (s sequence) someOrderLeaves(final int) bool {
	var first, second []int // the positions of each side's commands
	for position, c := range s {
		if c.side == sideNames[0] {
			first = append(first, position)
		} else {
			second = append(second, position)
		}
	}
	var reaches func(value int, first, second []int) bool
	reaches = func(value int, first, second []int) bool {
		switch {
		case len(first) > 0 && reaches(s.after(first[0], value), first[1:], second):
			return true
		case len(second) > 0:
			return reaches(s.after(second[0], value), first, second[1:])
		}
		return len(first) == 0 && value == final
	}
	return reaches(firstValue, first, second)
}
