package history

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
)

// Survey is the content of all controllers at a time without writes.
type Survey struct {
	// Begin and End are the times of the survey, by the clock of the history.
	Begin, End int64
	// Nodes has the response to a get, by controller and key.
	Nodes map[string]map[string]Outcome
}

// Survey reads keys from targets. It records nothing.
func (r *Recorder) Survey(targets []Target, keys []string) (Survey, error) {
	s := Survey{Begin: r.Now(), Nodes: make(map[string]map[string]Outcome)}
	for _, target := range targets {
		read, err := ReadAll(target, keys)
		if err != nil {
			return s, err
		}
		s.Nodes[target.Name] = read
	}
	s.End = r.Now()
	return s, nil
}

// Settle reads keys from targets until they agree or ctx ends, and returns the last survey. The error
// describes how the controllers differ, or why one of them could not be read.
func (r *Recorder) Settle(ctx context.Context, targets []Target, keys []string) (Survey, error) {
	for {
		s, err := r.Survey(targets, keys)
		if err == nil {
			err = s.Agree()
		}
		if err == nil || ctx.Err() != nil {
			return s, err
		}
		sleep.For(ctx, 5*time.Millisecond)
	}
}

// keys returns all keys of the survey.
func (s Survey) keys() []string {
	keys := make(map[string]bool)
	for _, read := range s.Nodes {
		for key := range read {
			keys[key] = true
		}
	}
	return slices.Sorted(maps.Keys(keys))
}

// Agree returns an error unless all controllers have the same response for every key: the same
// value and version, or a miss.
func (s Survey) Agree() error {
	nodes := slices.Sorted(maps.Keys(s.Nodes))
	if len(nodes) == 0 {
		return fmt.Errorf("no controllers in the survey")
	}
	apart, first := 0, ""
	for _, key := range s.keys() {
		for _, node := range nodes[1:] {
			one, ok := s.Nodes[nodes[0]][key]
			other, also := s.Nodes[node][key]
			if ok && also && one == other {
				continue
			}
			apart++
			if apart == 1 {
				first = fmt.Sprintf("%s is %v at %s and %v at %s", key, one, nodes[0], other, node)
			}
			break
		}
	}
	if apart > 0 {
		return fmt.Errorf("the controllers differ in %d of %d keys, for example: %s", apart, len(s.keys()), first)
	}
	return nil
}

// final returns the response of all controllers for key, if they agree.
func (s Survey) final(key string) (out Outcome, ok bool) {
	for _, read := range s.Nodes {
		out, ok = read[key]
		return out, ok
	}
	return out, false
}

// events converts the responses to events that can be added to h, with one new connection per controller.
func (s Survey) events(h History) (events History) {
	last := 0
	for _, e := range h {
		last = max(last, e.Session)
	}
	for _, node := range slices.Sorted(maps.Keys(s.Nodes)) {
		last++
		for _, key := range slices.Sorted(maps.Keys(s.Nodes[node])) {
			events = append(events, Event{
				Client: -1, Session: last, Node: node, Op: Op{Kind: Get, Key: key}, Out: s.Nodes[node][key],
				Call: s.Begin, Return: s.End,
			})
		}
	}
	return events
}

// Keys returns all keys of h, sorted.
func (h History) Keys() []string {
	keys := make(map[string]bool)
	for _, e := range h {
		if e.Op.Kind != Flush {
			keys[e.Op.Key] = true
		}
	}
	return slices.Sorted(maps.Keys(keys))
}

// until returns the events that were called before now.
func (h History) until(now int64) History {
	return slices.DeleteFunc(slices.Clone(h), func(e Event) bool { return e.Call >= now })
}

// Converged checks s, which was taken without writes, partitions and stopped controllers. It
// returns an error unless the controllers agree; their values were written; each version is not
// older than any acknowledged or read version of the key, and newer than those that
// acknowledged deletes, flushes and misses have removed (see also [Rules.Skew]); and each missing item can have been
// removed by the last command.
//
// The part of h before s is also checked as by [Eventual]. If the version of an acknowledged
// write is unknown, the final version must be newer than those that its connection saw before.
// Commands of unknown outcome that were called before s may have been executed or not.
func Converged(h History, s Survey, r Rules) error {
	if err := s.Agree(); err != nil {
		return err
	}
	h = h.until(s.Begin)
	w, err := newGraph(append(h, s.events(h)...), r, false)
	if err != nil {
		return err
	}
	if err := w.walk(); err != nil {
		return err
	}
	for _, key := range s.keys() {
		if err := w.checkFinal(key, s); err != nil {
			return err
		}
	}
	return nil
}

// checkFinal checks whether the survey's response for key is a possible final state.
func (w *graph) checkFinal(key string, s Survey) error {
	out, _ := s.final(key)
	lost := func(what string, i int) error {
		return fmt.Errorf("not converged: %s\n%v\nall controllers have at the end: %s: %v", what, w.h[i], key, out)
	}
	newest, last := -1, make(map[int]int)
	log := w.logs[key]
	all := slices.Clone(w.of[key])
	for _, removal := range log.removals {
		if w.h[removal].Op.Kind == Flush {
			all = append(all, removal)
		}
	}
	counts := func(i int) bool {
		e := &w.h[i]
		unobserved := e.Out.Status == Unknown && w.version[i] == 0
		excused := w.rules.MayLose != nil && w.rules.MayLose(*e)
		return e.Call < s.Begin && !unobserved && !excused
	}
	if slices.ContainsFunc(all, func(i int) bool { return w.h[i].Call >= s.Begin && w.readsRepeated(i, counts) }) {
		return nil // the version of the final item is unknown
	}
	for _, i := range all {
		if !counts(i) {
			continue
		}
		e := &w.h[i]
		if w.version[i] != 0 && (newest < 0 || w.version[i] > w.version[newest]) {
			newest = i
		}
		if e.puts() {
			last[w.session[i]] = i
		}
		if out.Status == Hit && e.deletes() && w.writtenBefore(key, out.Version, e.Call) {
			return lost("an acknowledged delete is lost", i)
		}
		unknownVersion := e.absent() || (e.writes() && w.version[i] == 0)
		if out.Status != Hit || !unknownVersion {
			continue
		}
		if p := w.summary(i, key, nil); out.Version <= w.shown(p) {
			if e.removes() || e.absent() {
				return lost("a removed version has returned", i)
			}
			return lost("an acknowledged write is lost", i)
		}
	}
	unwritten := newest < 0 && len(last) == 0
	if unwritten || (out.Status == Miss && w.rules.Lossy) {
		return nil
	}
	if out.Status == Hit {
		if newest >= 0 && out.Version < w.version[newest] {
			return lost("a newer version is lost", newest)
		}
		return nil
	}
	shown := w.shown(entry{newest: newest})
	writes := slices.Collect(maps.Values(last))
	if !w.removed(key, shown, writes, s.Begin, func(int) bool { return true }) {
		if newest < 0 {
			newest = writes[0]
		}
		return lost("an item is lost, and no command can have removed it", newest)
	}
	return nil
}

// writtenBefore reports whether a version of a key was written or read more than [Rules.Skew] before a time.
func (w *graph) writtenBefore(key string, version uint64, at int64) bool {
	shows := func(i int) bool { return w.version[i] == version && w.h[i].Return < at-int64(w.rules.Skew) }
	return w.rules.Skew > 0 && version != 0 && slices.ContainsFunc(w.of[key], shows)
}

// Settled returns an error if a command that was called after s shows an older state. s must
// have been taken without writes, partitions and stopped controllers. An older state is a
// version below that in s, an item that was missing on all controllers and whose write had
// completed before, or the miss of an item without a later removal. This detects deleted values
// that return, in the later part of the history, or in later surveys: see [History.With].
func Settled(h History, s Survey, r Rules) error {
	if err := s.Agree(); err != nil {
		return err
	}
	if err := sane(h); err != nil {
		return err
	}
	h = append(h.byCall(), s.events(h)...)
	o, err := trace(h)
	if err != nil {
		return err
	}
	back := func(what string, i int) error {
		e := h[i]
		out, _ := s.final(e.Op.Key)
		return fmt.Errorf("%s\nall controllers had, at %.3f ms: %s: %v\n%v", what, float64(s.End)/1e6, e.Op.Key, out, e)
	}
	pending := func(e *Event) bool { return e.Return >= s.Begin }
	flushed := slices.ContainsFunc(h, func(e Event) bool { return e.Op.Kind == Flush && e.removes() && pending(&e) })
	for _, key := range s.keys() {
		out, _ := s.final(key)
		newest := out.Version // as of s
		removal := flushed || slices.ContainsFunc(o.of[key], func(i int) bool { return h[i].removes() && pending(&h[i]) })
		for _, i := range o.of[key] {
			if e := &h[i]; !pending(e) {
				newest = max(newest, o.version[i])
			}
		}
		for _, i := range o.of[key] {
			e := &h[i]
			if e.Call <= s.End {
				continue
			}
			switch {
			case e.absent():
				if out.Status == Hit && !removal && !r.Lossy {
					return back("the item is missing, and no command can have removed it", i)
				}
			case e.Out.Status != Hit:
			case out.Status == Hit && o.version[i] < out.Version:
				return back("older than the version that all controllers had", i)
			case out.Status == Miss && o.version[i] <= newest:
				return back("an item that was missing on all controllers has returned", i)
			case out.Status == Miss:
				for _, w := range o.from[i] {
					if h[w].puts() && !pending(&h[w]) {
						return back("an item that was missing on all controllers has returned", i)
					}
				}
			}
		}
	}
	return nil
}

// With returns h with the responses of s as events.
func (h History) With(s Survey) History { return append(slices.Clone(h), s.events(h)...) }
