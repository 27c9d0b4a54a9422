package history

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"time"
)

// Rules relax the checks for replicas that execute commands independently. The zero Rules are
// those of a store that loses nothing.
type Rules struct {
	// Shared: whatever one connection to a controller has seen, all its later connections have
	// seen too. Clients are not guaranteed that, but it holds as long as no controller loses
	// its state.
	Shared bool
	// Lossy: items may disappear without an event in the history, by eviction, expiry, or loss
	// of the controllers that had them. Then misses are not checked. If a loss is known, it is
	// better to record it as an [Eviction].
	Lossy bool
	// MayLose reports whether the data that an event wrote or read may be lost on all
	// controllers, because its controller was killed before it could replicate it. For
	// Converged; nil means never.
	MayLose func(e Event) bool
	// Skew is how far the time of a version may be from that of other controllers. A delete wins over all writes that
	// were acknowledged that much earlier, on any controller. If it is 0, Converged skips this check, and
	// the others assume [DefaultSkew].
	Skew time.Duration
	// Connected reports whether no fault and no change of members has concerned a key in a period; nil means never.
	Connected func(key string, from, to int64) bool
	// DoneBy returns the time after which a write of unknown outcome is not executed any more; nil means Forever.
	DoneBy func(e Event) int64
}

// Causal returns an error unless h is causally consistent and convergent: every command returns
// the newest version among those that it depends on.
//
// A command depends on the earlier commands of its connection, on the writers of what it reads,
// and on the dependencies of both. Versions order the writes of a key. The rules are:
//
//   - every value that is read was written, and not after it was read;
//   - no command depends on itself;
//   - a write is newer than every version of the key it depends on;
//   - a read is not older than any version of the key it depends on, and newer than
//     any version that a delete, a flush or a miss among its dependencies has removed;
//   - a miss depends on no write of the key, or there is a delete that can be newer
//     than all of them.
//
// A set or delete that a conditional write may have missed can take effect again later: see corrected.go.
//
// For histories of sets and gets whose versions are all known this is exact. Information that
// clients do not receive makes it one-sided: it may miss violations, and never reports a
// correct store. The version of a delete is above those that it depends on and below those of
// the commands that depend on it, and it is unknown which delete a miss has read. Writes of
// unknown outcome count from the first read that returns them. A write of unknown version is
// above what it depends on. Failed conditions (NOT_STORED of an add, EXISTS) are not checked,
// nor the value of a number before it was incremented. A cas depends on the write it compares
// with, which must be the newest among its dependencies, and an add that is stored is also a
// miss. Versions of different keys are not compared.
//
// The time is proportional to commands × connections × log(commands), and the memory to writes
// × connections. A miss may need the time of all deletes of its key; most are explained by one
// of the last.
func Causal(h History, r Rules) error {
	w, err := newGraph(h, r, true)
	if err != nil {
		return err
	}
	return w.walk()
}

// Eventual returns an error unless every single connection sees the versions of a key in
// ascending order, and only values that were written. It is the check of Causal for commands
// that depend only on the earlier ones of their connection (with Shared: of their controller),
// and not on the writers of what they read. Converged checks that replicas converge.
func Eventual(h History, r Rules) error {
	w, err := newGraph(h, r, false)
	if err != nil {
		return err
	}
	return w.walk()
}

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

// keyLog has the events of a key.
type keyLog struct {
	active   []int           // connections, in the order of their first use of the key
	entries  map[int][]entry // by connection, in its order
	removals []int
	highs    []uint64 // by removal, once they are sorted: its version is below this

	conditional []int // the events that may have written a value under a condition
	hasSets     bool
}

// entry summarizes the first pos events of a connection for a key. An event index of -1 means no event.
type entry struct {
	pos    int32
	newest int // the event with the newest version
	killer int // the event that proves that all versions up to below are removed or overwritten
	below  uint64
	write  int // the last write
}

var nothing = entry{newest: -1, killer: -1, write: -1}

// absent is an event that found no item.
type absent struct {
	event int
	key   string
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

// walk checks every event after all its dependencies, and then the misses.
func (w *graph) walk() error {
	for i := range w.h {
		if err := w.visit(i); err != nil {
			return err
		}
	}
	for _, r := range w.oldReads {
		if !w.readsRepeated(r.event, w.knownTo(r.event)) {
			return w.violation(r.what, r.known, r.event)
		}
	}
	if w.rules.Lossy {
		return nil
	}
	for _, a := range w.absents {
		if err := w.explain(a); err != nil {
			return err
		}
	}
	return nil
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

// summary summarizes the dependencies of event i for a key. f, if not nil, is called with the last
// writes of all connections, which are not in the entry.
func (w *graph) summary(i int, key string, f func(write int)) entry {
	p := nothing
	log := w.logs[key]
	for _, s := range log.active {
		n := w.count(i, s)
		all := log.entries[s]
		at, found := slices.BinarySearchFunc(all, n, func(e entry, n int32) int { return cmp.Compare(e.pos, n) })
		if found {
			at++
		}
		if at == 0 {
			continue
		}
		e := all[at-1]
		w.merge(&p, e)
		if e.write >= 0 && f != nil {
			f(e.write)
		}
	}
	return p
}

// merge adds e to p.
func (w *graph) merge(p *entry, e entry) {
	if e.newest >= 0 && (p.newest < 0 || w.version[e.newest] > w.version[p.newest]) {
		p.newest = e.newest
	}
	if e.killer >= 0 && (p.killer < 0 || e.below > p.below) {
		p.killer, p.below = e.killer, e.below
	}
}

// shown returns the version of p.newest, 0 if there is none.
func (w *graph) shown(p entry) uint64 {
	if p.newest < 0 {
		return 0
	}
	return w.version[p.newest]
}

// check checks an event against its dependencies, and records what follows for later events.
func (w *graph) check(i int) error {
	e := &w.h[i]
	if e.Op.Kind == Flush {
		for _, key := range w.keys {
			w.note(i, key, w.summary(i, key, nil))
			w.logs[key].removals = append(w.logs[key].removals, i)
		}
		return nil
	}
	key, v := e.Op.Key, w.version[i]
	p := w.summary(i, key, nil)
	w.newestBefore[i] = w.shown(p)
	switch {
	case e.Out.Status == Hit && v != 0:
		if v < w.shown(p) {
			w.oldReads = append(w.oldReads, oldRead{"a read is older than a version it depends on", p.newest, i})
		}
		if p.killer >= 0 && v <= p.below {
			w.oldReads = append(w.oldReads, oldRead{"a read returns a version whose removal it depends on", p.killer, i})
		}
	case e.puts() && v != 0:
		if v <= w.shown(p) {
			return w.violation("a write is older than a version it depends on", p.newest, i)
		}
		if e.Op.Kind == CAS && e.Op.Compare < w.shown(p) {
			w.oldReads = append(w.oldReads, oldRead{"a cas compares with an older version than one it depends on", p.newest, i})
		}
		if e.Op.Kind == CAS && p.killer >= 0 && e.Op.Compare <= p.below {
			w.oldReads = append(w.oldReads, oldRead{"a cas compares with a version whose removal it depends on", p.killer, i})
		}
	case e.removes(), e.deletes():
		w.logs[key].removals = append(w.logs[key].removals, i)
	}
	if e.absent() {
		w.absents = append(w.absents, absent{i, key})
	}
	w.note(i, key, p)
	return nil
}

// deletes reports whether e is an acknowledged delete. It is a write even if it has found no item.
func (e *Event) deletes() bool { return e.Op.Kind == Delete && e.Out.Status != Unknown }

// absent reports whether the response means that there was no item.
func (e *Event) absent() bool {
	switch e.Out.Status {
	case Miss, NotFound:
		return true
	case NotStored:
		return e.Op.Kind != Add
	case Stored:
		return e.Op.Kind == Add
	}
	return false
}

// note records for later events what event i, whose dependencies for key are p, implies.
func (w *graph) note(i int, key string, p entry) {
	log, s := w.logs[key], w.session[i]
	e := nothing
	if all := log.entries[s]; len(all) > 0 {
		e = all[len(all)-1]
	} else {
		log.active = append(log.active, s)
	}
	e.pos = w.pos[i]
	ev := &w.h[i]
	if w.version[i] != 0 {
		w.merge(&e, entry{newest: i, killer: -1})
	}
	// An event of unknown version supersedes the newest version that it depends on.
	unknownVersion := (ev.writes() && w.version[i] == 0) || ev.absent()
	if p.newest >= 0 && unknownVersion {
		w.merge(&e, entry{newest: -1, killer: i, below: w.version[p.newest]})
	}
	if ev.puts() {
		e.write = i
	}
	if ev.putsConditionally() {
		log.conditional = append(log.conditional, i)
	}
	log.hasSets = log.hasSets || ev.Op.Kind == Set
	log.entries[s] = append(log.entries[s], e)
}

// explain returns an error if no event can have removed the missing item.
func (w *graph) explain(a absent) error {
	var writes []int
	p := w.summary(a.event, a.key, func(write int) { writes = append(writes, write) })
	if p.newest < 0 && len(writes) == 0 {
		return nil
	}
	if w.removed(a.key, w.shown(p), writes, w.h[a.event].Return, func(removal int) bool { return removal != a.event && !w.dependsOn(removal, a.event) }) {
		return nil
	}
	culprit := p.newest
	if culprit < 0 {
		culprit = writes[0]
	}
	return w.violation("a miss of an item it depends on, which no command can have removed", culprit, a.event)
}

// removed reports whether there is a removal of key, called before until, for which fits is
// true, and which can be newer than the version newest and than writes.
func (w *graph) removed(key string, newest uint64, writes []int, until int64, fits func(removal int) bool) bool {
	log := w.logs[key]
	if log.highs == nil {
		slices.Sort(log.removals) // as h is in the order of calls
		log.highs = w.highs(key)
	}
	n := sort.Search(len(log.removals), func(n int) bool { return w.h[log.removals[n]].Call > until })
	known := func(write int) bool { return w.upTo(write, newest) || slices.Contains(writes, write) }
	for n--; n >= 0; n-- {
		removal := log.removals[n]
		if !fits(removal) {
			continue
		}
		if w.mayBeNewest(removal, log.highs[n], newest, writes) || w.mayBeRepeated(removal, until, known) {
			return true
		}
	}
	return false
}

// mayBeNewest reports whether a removal, whose version is below high, can be newer than the version newest and than writes.
func (w *graph) mayBeNewest(removal int, high, newest uint64, writes []int) bool {
	if e := &w.h[removal]; e.Op.evicts() {
		return e.Op.Compare >= newest && !slices.ContainsFunc(writes, func(write int) bool { return w.outlives(write, e) })
	}
	return high > newest && !slices.ContainsFunc(writes, func(write int) bool { return w.dependsOn(write, removal) })
}

// highs returns upper bounds for the versions of the removals of key: each is below the version
// of any event that depends on it. On a connection the first such event has the lowest version,
// or walk would have failed.
func (w *graph) highs(key string) []uint64 {
	sessions := make(map[int][]int)
	for _, i := range w.of[key] {
		if w.version[i] != 0 && !w.readsMissed(i) {
			sessions[w.session[i]] = append(sessions[w.session[i]], i)
		}
	}
	removals := w.logs[key].removals
	highs := make([]uint64, len(removals))
	for n, removal := range removals {
		highs[n] = never
		for _, events := range sessions {
			if k := sort.Search(len(events), func(k int) bool { return w.dependsOn(events[k], removal) }); k < len(events) {
				highs[n] = min(highs[n], w.version[events[k]])
			}
		}
	}
	return highs
}

// level returns the name of the level in errors.
func (w *graph) level() string {
	if w.causal {
		return "causally consistent"
	}
	return "eventually consistent"
}

// violation returns an error for event i, which depends on event j of its key.
func (w *graph) violation(what string, j, i int) error {
	return fmt.Errorf("not %s: %s\nknown: %v\nwrong: %v\n%s", w.level(), what, w.h[j], w.h[i], w.path(j, i))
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
