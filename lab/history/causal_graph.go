package history

import (
	"cmp"
	"fmt"
	"slices"
)

// graph is the dependency graph of a history.
type graph struct {
	*origins
	rules  Rules
	causal bool

	session []int   // by event: its connection, counted from 0
	pos     []int32 // by event: its number on its connection, from 1
	before  []int   // by event: the previous one on its connection, or -1
	// links connect the connections of one controller: the completed events of a controller in
	// the order of their returns. Link l, the node len(h)+l of the graph, depends on event
	// returned[l] and, if linked[l], on the previous link.
	returned []int
	linked   []bool
	link     []int // by event: the newest link whose event returned before it was called, or -1

	// clock has, by node and connection, the number of events of that connection on which the
	// node depends, without its own connection. Slices are shared by nodes with equal
	// dependencies, and never modified.
	clock    [][]int32
	state    []byte // by node: unseen, in progress, done
	sessions int

	newestBefore []uint64 // by event: the newest version of its key among its dependencies

	logs     map[string]*keyLog
	absents  []absent
	oldReads []oldRead
}

// newGraph traces h and builds its graph. If causal is set, a read depends on the writer of its
// value.
func newGraph(h History, r Rules, causal bool) (*graph, error) {
	if err := sane(h); err != nil {
		return nil, err
	}
	h = slices.DeleteFunc(h.byCall(), func(e Event) bool { return e.Op.Kind == Get && e.Out.Status == Unknown })
	o, err := trace(h)
	if err != nil {
		return nil, err
	}
	w := &graph{
		origins: o, rules: r, causal: causal,
		session: make([]int, len(h)), pos: make([]int32, len(h)), before: make([]int, len(h)), link: make([]int, len(h)),
		logs: make(map[string]*keyLog),
	}
	for _, key := range o.keys {
		w.logs[key] = &keyLog{entries: make(map[int][]entry)}
	}
	numbers := make(map[int]int)
	var last []int // by session
	for i := range h {
		w.link[i] = -1
		s, ok := numbers[h[i].Session]
		if !ok {
			s = len(last)
			last = append(last, -1)
			numbers[h[i].Session] = s
		}
		w.session[i], w.before[i], w.pos[i] = s, last[s], 1
		if b := last[s]; b >= 0 {
			if h[b].Out.Status == Unknown {
				return nil, fmt.Errorf("a connection is used after a command without response:\n%v\n%v", h[b], h[i])
			}
			w.pos[i] = w.pos[b] + 1
		}
		last[s] = i
	}
	w.sessions = len(last)
	w.newestBefore = make([]uint64, len(h))
	if r.Shared {
		w.share()
	}
	w.clock = make([][]int32, len(h)+len(w.returned))
	w.state = make([]byte, len(w.clock))
	return w, nil
}

// share links the connections of each controller.
func (w *graph) share() {
	nodes := make(map[string][]int)
	for i := range w.h {
		nodes[w.h[i].Node] = append(nodes[w.h[i].Node], i)
	}
	for _, events := range nodes {
		done := slices.Clone(events)
		done = slices.DeleteFunc(done, func(i int) bool { return w.h[i].Out.Status == Unknown })
		slices.SortStableFunc(done, func(a, b int) int { return cmp.Compare(w.h[a].Return, w.h[b].Return) })
		first, n := len(w.returned), 0
		for _, i := range events { // in the order of calls
			for n < len(done) && w.h[done[n]].Return < w.h[i].Call {
				n++
			}
			if n > 0 {
				w.link[i] = first + n - 1
			}
		}
		for n, i := range done {
			w.returned = append(w.returned, i)
			w.linked = append(w.linked, n > 0)
		}
	}
}

// dependencies calls f with the direct dependencies of a node, until it returns false.
func (w *graph) dependencies(node int, f func(node int) bool) {
	if l := node - len(w.h); l >= 0 {
		if f(w.returned[l]) && w.linked[l] {
			f(node - 1)
		}
		return
	}
	if w.before[node] >= 0 && !f(w.before[node]) {
		return
	}
	if w.link[node] >= 0 && !f(len(w.h)+w.link[node]) {
		return
	}
	if w.causal {
		for _, writer := range w.from[node] {
			if !f(writer) {
				return
			}
		}
	}
}

// dependsOn reports whether event i depends on event j.
func (w *graph) dependsOn(i, j int) bool { return w.count(i, w.session[j]) >= w.pos[j] }

// count returns on how many events of session s event i depends.
func (w *graph) count(i, s int) int32 {
	switch {
	case s == w.session[i]:
		return w.pos[i] - 1
	case w.clock[i] == nil:
		return 0
	}
	return w.clock[i][s]
}

const (
	unseen byte = iota
	underWay
	done
)

// visit computes the clock of a node, and checks the node, after all its dependencies. It has
// its own stack, as a path may be as long as the history.
func (w *graph) visit(node int) error {
	way := []int{node}
	for len(way) > 0 {
		node := way[len(way)-1]
		if w.state[node] == done {
			way = way[:len(way)-1]
			continue
		}
		first := w.state[node] == unseen
		w.state[node] = underWay
		var err error
		ready := true
		w.dependencies(node, func(k int) bool {
			switch {
			case w.state[k] == unseen:
				ready = false
				way = append(way, k)
			case w.state[k] == underWay && first:
				err = w.cycle(node)
			}
			return err == nil
		})
		switch {
		case err != nil:
			return err
		case !ready:
			continue
		}
		w.state[node] = done
		w.join(node)
		if node < len(w.h) {
			if err := w.check(node); err != nil {
				return err
			}
		}
	}
	return nil
}

// join computes the clock of a node from the clocks of its direct dependencies.
func (w *graph) join(node int) {
	var clock []int32
	own := false // whether clock is a copy that may be modified
	grow := func(s int, n int32) {
		if n == 0 || (clock != nil && clock[s] >= n) {
			return
		}
		if !own {
			fresh := make([]int32, w.sessions)
			copy(fresh, clock)
			clock, own = fresh, true
		}
		clock[s] = n
	}
	w.dependencies(node, func(k int) bool {
		if clock == nil {
			clock = w.clock[k]
		} else {
			for s, n := range w.clock[k] {
				grow(s, n)
			}
		}
		if k < len(w.h) && (node >= len(w.h) || w.session[k] != w.session[node]) {
			grow(w.session[k], w.pos[k])
		}
		return true
	})
	w.clock[node] = clock
}

// path explains by which shortest path event i depends on event j.
func (w *graph) path(j, i int) string {
	nextOnPath := map[int]int{i: -1} // by node: the next one on the path to i
	for queue := []int{i}; len(queue) > 0; queue = queue[1:] {
		w.dependencies(queue[0], func(k int) bool {
			if _, ok := nextOnPath[k]; !ok {
				nextOnPath[k] = queue[0]
				queue = append(queue, k)
			}
			return true
		})
	}
	if _, ok := nextOnPath[j]; !ok {
		return ""
	}
	var way History
	for node := j; node >= 0; node = nextOnPath[node] {
		if node < len(w.h) {
			way = append(way, w.h[node])
		}
	}
	return "The dependency, each step by connection, by controller or by a read:\n" + story(way, 20)
}

// cycle returns an error for events that depend on themselves.
func (w *graph) cycle(node int) error {
	var way History
	seen := make(map[int]bool)
	for !seen[node] {
		seen[node] = true
		if node < len(w.h) {
			way = append(way, w.h[node])
		}
		at := node
		w.dependencies(at, func(k int) bool {
			if w.state[k] == underWay {
				node = k
			}
			return true
		})
	}
	return fmt.Errorf("not %s: commands that depend on themselves, each on the next one:\n%s", w.level(), story(way, 20))
}
