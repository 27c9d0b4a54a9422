package history

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/anishathalye/porcupine"
)

// command is an Op as the search gets it.
//
// An open command may take effect at any time after its call, or never. Trying all subsets of n open commands would
// take 2^n steps, and an outage leaves dozens. Two rules avoid that, and exclude no history:
//
//   - An open command that would change nothing is put off until after the end of the history.
//   - Interchangeable commands take effect in the order of their calls: where a later one fits, an earlier one does.
type command struct {
	Op
	called int64
	open   bool
	rank   int32 // its position among the interchangeable commands of its kind, from 1; 0 for other commands
}

// endOfHistory is the input of an operation that follows all responses.
type endOfHistory struct{}

// withEnd returns ops and the end of the history.
func withEnd(ops []porcupine.Operation) []porcupine.Operation {
	return append(slices.Clip(ops), porcupine.Operation{Input: endOfHistory{}, Call: Forever - 1, Return: Forever - 1})
}

// position is the state of the search after some commands.
type position struct {
	item
	ranks   [Flush + 1]int32 // by kind, the last rank that has taken effect
	written int64            // when the write of the item was called, if its version is unknown; else 0
	ended   bool
}

// search looks for an order of the commands of one key in which memcached would give their responses.
type search struct {
	values map[uint64]string // the value that was read with each version
	steps  int               // how many commands it may still try; negative once it has given up
}

// check searches with all of s.steps. It returns porcupine.Unknown if they do not suffice.
func (s search) check(ops []porcupine.Operation) porcupine.CheckResult {
	switch {
	case porcupine.CheckOperations(s.model(), withEnd(ops)):
		return porcupine.Ok
	case s.steps < 0:
		return porcupine.Unknown
	}
	return porcupine.Illegal
}

// model returns the model of one key in memcached. It uses up s.steps, and then allows no command.
func (s *search) model() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return position{} },
		Step: func(state, input, output any) (bool, any) {
			s.steps--
			if s.steps < 0 {
				return false, nil
			}
			at := state.(position)
			c, isCommand := input.(command)
			if at.ended || !isCommand {
				return true, position{ended: true}
			}
			if next, ok := s.advance(at, c, output.(Outcome)); ok {
				return true, next
			}
			return false, nil
		},
		DescribeOperation: func(input, output any) string {
			if c, isCommand := input.(command); isCommand {
				return fmt.Sprint(c.Op, " -> ", output)
			}
			return "end"
		},
		DescribeState: func(state any) string {
			switch at := state.(position); {
			case at.ended:
				return "ended"
			case at.present:
				return fmt.Sprintf("%s @%d", at.value, at.version)
			}
			return "absent"
		},
	}
}

// advance returns the position after c with response out, and whether the search should go there.
func (s *search) advance(at position, c command, out Outcome) (position, bool) {
	if c.rank > 0 {
		at.ranks[c.Kind]++
		if c.rank != at.ranks[c.Kind] {
			return at, false
		}
	}
	if c.evicts() && (at.version > c.Compare || at.written > c.called) {
		return at, false
	}
	after, allowed := step(at.item, c.Op, out, s.values)
	putOff := c.open && after == at.item
	if !after.present || after.version != 0 {
		at.written = 0
	} else if after != at.item {
		at.written = c.called
	}
	at.item = after
	return at, allowed && !putOff
}

// item is the state of a key.
type item struct {
	present bool
	value   string
	version uint64 // 0: unknown
}

// step returns the item after op with response out, and whether that response is allowed.
func step(cur item, op Op, out Outcome, values map[uint64]string) (item, bool) {
	works, next := cur.present, item{present: true, value: op.Value, version: out.Version}
	refused := NotStored
	success := Stored
	switch op.Kind {
	case Get:
		if !cur.present {
			return cur, out.Status == Miss || out.Status == Unknown
		}
		if out.Status == Unknown {
			return cur, true
		}
		if out.Status != Hit || out.Value != cur.value {
			return cur, false
		}
		if out.Version != 0 {
			if cur.version != 0 && cur.version != out.Version {
				return cur, false
			}
			cur.version = out.Version
		}
		return cur, true
	case Set:
		works = true
	case Add:
		works = !cur.present
	case Replace:
	case CAS:
		refused = Exists
		if !cur.present {
			refused = NotFound
		}
		if cur.version != 0 {
			works = cur.version == op.Compare
		} else {
			// The version of a cas was read before, and values are unique.
			value, known := values[op.Compare]
			works = cur.present && known && value == cur.value
		}
	case Append:
		next.value = cur.value + op.Value
	case Prepend:
		next.value = op.Value + cur.value
	case Incr, Decr:
		success, refused = Counted, NotFound
		n, _ := strconv.ParseUint(cur.value, 10, 64)
		if op.Kind == Incr {
			n += op.Delta
		} else {
			n -= min(n, op.Delta)
		}
		next.value = strconv.FormatUint(n, 10)
		if works && out.Status == Counted && out.Number != n {
			return cur, false
		}
	case Delete:
		success, refused, next = Deleted, NotFound, item{}
	case Flush:
		works, success, next = true, Flushed, item{}
	}
	switch {
	case out.Status == Unknown && works, out.Status == success && works:
		return next, true
	case out.Status == Unknown, out.Status == refused && !works:
		return cur, true
	}
	return cur, false
}
