package history

import (
	"cmp"
	"fmt"
	"strings"
	"sync"
	"time"
)

// ReadOptions are what a Get demands, instead of the level of its keyspace. Only the meta dialect
// has them.
type ReadOptions struct {
	Level        string        // empty means the level of the keyspace
	After        uint64        // at least this version of the key
	MaxStaleness time.Duration // 0: no bound
}

// flag returns the options as a flag of mg, with a leading blank; empty if there are none.
func (o ReadOptions) flag() string {
	var words []string
	if o.Level != "" {
		words = append(words, "read="+o.Level)
	}
	if o.After != 0 {
		words = append(words, fmt.Sprint("after=", o.After))
	}
	if o.MaxStaleness != 0 {
		words = append(words, fmt.Sprint("max-staleness=", o.MaxStaleness))
	}
	if len(words) == 0 {
		return ""
	}
	return " P" + strings.Join(words, ",")
}

// MixedLevelsName is the name of the workload [MixedLevels].
const MixedLevelsName = "levels"

// MixedLevels returns a workload of sets, and of reads with all [ReadOptions]. Its clients pass
// versions to each other, like the servers of an application.
func MixedLevels() Workload {
	var seen sync.Map // by key: the version that a client has received last
	levels := []string{"", "linearizable", "sequential", "causal", "eventual"}
	return Workload{Name: MixedLevelsName, Keys: 8, Turn: 2000, next: func(g *Gen, key string) Op {
		if g.version != 0 {
			seen.Store(g.last.Key, g.version)
		}
		read := ReadOptions{Level: levels[g.rand.IntN(len(levels))]}
		switch n := g.rand.IntN(6); {
		case g.client%4 == 3:
			// Other clients leave a partitioned controller at their first error, before it is far behind.
			read = ReadOptions{Level: "eventual", MaxStaleness: 500 * time.Millisecond}
		case n < 2:
			return g.write(Set, key)
		case n == 2:
			if version, ok := seen.Load(key); ok {
				read.After = version.(uint64)
			}
		}
		return Op{Kind: Get, Key: key, Read: read}
	}}
}

// ReadRules are the rules of [ReadsAsAsked].
type ReadRules struct {
	Level  string            // of the keyspace
	Slack  time.Duration     // is added to MaxStaleness
	Lossy  bool              // as in [Rules]
	LostAt func(Event) int64 // as in [Trial]
	// UnnoticedUntil is as in [Trial].
	UnnoticedUntil func(Event) map[string]int64
}

// unnoticedUntil returns the controllers that need not know of the version of e, and until when.
func (r *ReadRules) unnoticedUntil(e *Event) map[string]int64 {
	if r.UnnoticedUntil == nil || !Leaderless(r.Level) {
		return nil
	}
	return r.UnnoticedUntil(*e)
}

// fresh reports whether a read must return the newest version.
func (r *ReadRules) fresh(o ReadOptions) bool {
	level := cmp.Or(o.Level, r.Level)
	aboveGossip := Leaderless(r.Level) && level != r.Level && level != "eventual"
	return level == "linearizable" || aboveGossip
}

// lostAt returns from when on the version of e may be lost, or Forever.
func (r *ReadRules) lostAt(e *Event) int64 {
	if r.LostAt == nil || !Leaderless(r.Level) {
		return Forever
	}
	return r.LostAt(*e)
}

// ReadsAsAsked returns an error for a read that returns less than its options demand:
//
//   - any read: a value that was not written, or not with this version;
//   - a linearizable one, and any stronger one at a level without a leader: an older version than
//     one that any client had received before the call;
//   - with MaxStaleness: the same, for versions received that much earlier;
//   - with After: an older version than that.
//
// A miss counts as the oldest version, or as that of an [Eviction], and is not checked for a key with deletes.
// The order within a connection is left to the checker of the level.
func ReadsAsAsked(h History, r ReadRules) error {
	if err := sane(h); err != nil {
		return err
	}
	if _, err := trace(h.byCall()); err != nil {
		return err
	}
	keys := h.perKey()
	for _, key := range h.Keys() {
		if err := r.check(keys[key]); err != nil {
			return err
		}
	}
	return nil
}

// check checks the events of one key.
func (r *ReadRules) check(events History) error {
	var kept, excusable []*Event
	keptUntil, mortal := make(map[uint64]int64), r.Lossy
	for i := range events {
		e := &events[i]
		mortal = mortal || (e.removes() && !e.Op.evicts())
		if e.Out.Version == 0 {
			continue
		}
		lost := r.lostAt(e)
		keptUntil[e.Out.Version] = max(keptUntil[e.Out.Version], lost)
		if lost == Forever && len(r.unnoticedUntil(e)) == 0 {
			kept = append(kept, e)
		} else {
			excusable = append(excusable, e)
		}
	}
	evictions := events.evictions()
	behind := func(read *Event, version uint64) bool {
		item := Event{Op: read.Op, Out: Outcome{Version: version}}
		evicted := read.Out.Status == Miss && mayHaveEvicted(evictions, &item, read.Return)
		return read.Out.Version < version && read.Return < keptUntil[version] && !evicted
	}
	var bounded []*Event // each with the time that it must reflect as its Call
	original := make(map[*Event]Event)
	for _, e := range events {
		switch o, earlier := e.Op.Read, e; {
		case e.Out.Status != Hit && (e.Out.Status != Miss || mortal):
		case behind(&e, o.After):
			return fmt.Errorf("a read returns an older version than the one it names:\n%v", e)
		case r.fresh(o), o.MaxStaleness > 0:
			if !r.fresh(o) {
				earlier.Call -= int64(o.MaxStaleness + r.Slack)
			}
			bounded, original[&earlier] = append(bounded, &earlier), e
		}
	}
	reflects := func(first, read *Event) error {
		if !behind(read, first.Out.Version) {
			return nil
		}
		e := original[read]
		return fmt.Errorf("a read returns an older version than one known %v before its call:\n%v\n%v", time.Duration(e.Call-first.Return), *first, e)
	}
	for _, first := range excusable {
		unnoticed := r.unnoticedUntil(first)
		for _, read := range bounded {
			known := max(first.Return, unnoticed[read.Node])
			if known < read.Call && behind(read, first.Out.Version) {
				return reflects(first, read)
			}
		}
	}
	return ordered(kept, bounded, reflects)
}
