package history

import (
	"cmp"
	"fmt"
	"slices"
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
