package history

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"

	"github.com/anishathalye/porcupine"
)

// ErrUndecided is returned by Linearizable if the search for a key reaches its limit: use more keys, or fewer clients.
var ErrUndecided = errors.New("not decided")

// searchSteps limits how many commands the search for one key tries. A limit of time would depend on the machine, and
// would never be reached in simulated time.
const searchSteps = 50_000_000

// Linearizable returns an error unless every key behaves like a single memcached: each command
// takes effect at one moment between its call and its return. Keys are checked one by one,
// which is sufficient (linearizability is local), except that a Flush may take effect at a
// different moment for each key.
//
// A violation is drawn on a page in dir, unless dir is empty, and described in the error.
func Linearizable(h History, dir string) error {
	if err := sane(h); err != nil {
		return err
	}
	keys := h.perKey()
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		if err := linearizableKey(key, keys[key], searchSteps, dir); err != nil {
			return err
		}
	}
	return nil
}

func linearizableKey(key string, h History, steps int, dir string) error {
	values, err := versionValues(key, h)
	if err != nil {
		return err
	}
	s := search{values: values, steps: steps}
	likely, all := openEnded(h)
	// Commands without response whose effects were never seen can always have happened last. So
	// if the other commands are linearizable, all are, and the search need not try these.
	result := s.check(likely)
	if result == porcupine.Illegal && len(all) > len(likely) {
		result = s.check(all)
	}
	switch result {
	case porcupine.Ok:
		return nil
	case porcupine.Unknown:
		return fmt.Errorf("%s: %d commands, %d of them open: %w in %d steps", key, len(all), len(all)-len(likely), ErrUndecided, steps)
	}
	return violation(key, h, s, all, dir)
}

// violation describes a key that is not linearizable. The search is repeated on a shorter
// history: calls after the first violation do not matter, and a short description is easier to
// read.
func violation(key string, h History, s search, all []porcupine.Operation, dir string) error {
	// The shortest prefix, in the order of returns, that is not linearizable. Commands that had
	// not returned by then stay open.
	ends := make([]int64, 0, len(all))
	for _, op := range all {
		if op.Return != Forever {
			ends = append(ends, op.Return)
		}
	}
	slices.Sort(ends)
	until := func(end int64) (ops []porcupine.Operation) {
		for _, op := range all {
			if op.Call > end {
				continue
			}
			if op.Return > end {
				out := op.Output.(Outcome)
				c := op.Input.(command)
				if c.Kind == Get {
					continue
				}
				c.open = true
				op.Input, op.Return, op.Output = c, Forever, Outcome{Value: out.Value}
			}
			ops = append(ops, op)
		}
		return ops
	}
	first, _ := slices.BinarySearchFunc(ends, 0, func(end int64, _ int) int {
		if s.check(until(end)) == porcupine.Illegal {
			return 1
		}
		return -1
	})
	if first < len(ends) {
		all = until(ends[first])
		h = slices.DeleteFunc(slices.Clone(h), func(e Event) bool { return e.Call > ends[first] })
	}
	last := ""
	for _, e := range h {
		if first < len(ends) && e.Return == ends[first] {
			last = fmt.Sprintf("\nNo order allows the response of: %v", e)
		}
	}
	drawn := ""
	if dir != "" {
		drawn = "\nDrawn in " + draw(s, all, dir)
	}
	return fmt.Errorf("%s is not linearizable:\n%s%s%s", key, story(h, 60), last, drawn)
}

// draw writes a page with the search into dir and returns its path, or why that failed.
func draw(s search, ops []porcupine.Operation, dir string) string {
	model := s.model()
	_, info := porcupine.CheckOperationsVerbose(model, withEnd(ops), 0)
	f, err := os.CreateTemp(dir, "violation-*.html")
	if err != nil {
		return err.Error()
	}
	defer f.Close()
	if err := porcupine.Visualize(model, info, f); err != nil {
		return err.Error()
	}
	return f.Name()
}

// versionValues returns the value that was read with each version of key.
func versionValues(key string, h History) (map[uint64]string, error) {
	values := make(map[uint64]string)
	for _, e := range h {
		if e.Out.Status != Hit || e.Out.Version == 0 {
			continue
		}
		if old, ok := values[e.Out.Version]; ok && old != e.Out.Value {
			return nil, fmt.Errorf("%s: version %d was read as %q and as %q, here: %v", key, e.Out.Version, old, e.Out.Value, e)
		}
		values[e.Out.Version] = e.Out.Value
	}
	return values, nil
}

// openEnded converts events, in the order of their calls, into operations for the search.
// If the token of a write with unknown outcome was read, the write happened before the end of that read. likely
// has these writes and all commands with a response; all also has the writes whose effects were never seen.
func openEnded(h History) (likely, all []porcupine.Operation) {
	seen := make(map[string]int64)  // token -> end of the first read that returned it
	writers := make(map[string]int) // token -> number of commands with it
	for _, e := range h {
		if e.Out.Status == Hit {
			for _, token := range tokens(e.Out.Value) {
				if at, ok := seen[token]; !ok || e.Return < at {
					seen[token] = e.Return
				}
			}
		}
		writers[e.Op.Value]++
	}
	var ranked [Flush + 1]int32
	for _, e := range h {
		c := command{Op: e.Op, called: e.Call}
		end := e.Return
		if e.Out.Status == Unknown {
			if e.Op.Kind == Get {
				continue
			}
			end = Forever
			if at, ok := seen[e.Op.Value]; ok && writers[e.Op.Value] == 1 {
				end = max(at, e.Call)
			}
		}
		c.open = end == Forever
		if c.open && interchangeable(e.Op, seen) {
			ranked[c.Kind]++
			c.rank = ranked[c.Kind]
		}
		op := porcupine.Operation{ClientId: e.Client, Input: c, Call: e.Call, Output: e.Out, Return: end, Metadata: e.Node}
		all = append(all, op)
		if !c.open {
			likely = append(likely, op)
		}
	}
	return likely, all
}

// interchangeable reports whether no response can tell op from another such command of its kind. seen has the tokens
// that were read.
func interchangeable(op Op, seen map[string]int64) bool {
	switch op.Kind {
	case Delete, Flush:
		return !op.evicts()
	case Set, Add, Replace, Append, Prepend:
		_, read := seen[op.Value]
		return !read && slices.Equal(tokens(op.Value), []string{op.Value})
	}
	return false
}
