package sim

import "slices"

// anomaly is a class of results of TestSimShortSequences that one memcached cannot have, and that the manual admits.
type anomaly struct {
	name          string
	needsShedding bool
	// fits reports whether two commands of different sides explain the result. first and later are their positions.
	fits func(r result, first, later int) bool
}

// result is a sequence with the value that it has left.
type result struct {
	sequence
	final int
}

func (r result) is(position int, verbs ...string) bool {
	return slices.Contains(verbs, r.sequence[position].verb)
}

// follows reports whether the side of a command has had one of some verbs before it.
func (r result) follows(position int, verbs ...string) bool {
	side := r.sequence[position].side
	return slices.ContainsFunc(r.sequence[:position], func(c sideCommand) bool { return c.side == side && slices.Contains(verbs, c.verb) })
}

// origin returns the position of the set or add that the final value descends from, or -1 for the first value.
func (r result) origin() int {
	if r.final >= firstValue {
		return -1
	}
	return r.final/storedAt(0) - 1
}

// counts reports whether the final value includes the incr at a position.
func (r result) counts(position int) bool { return r.final/deltaAt(position)%10 == 1 }

// A result belongs to the first class that fits it.
var anomalies = []anomaly{
	{
		// Then a `touch` or `gat` can undo a `set`, and with it a `delete` that came before that `set`. `incr`, `append`, `cas` and the like can undo either.
		name: "A write that is no longer remembered is undone", needsShedding: true,
		fits: func(r result, first, later int) bool {
			if r.final == noValue { // the old value has replaced the set, and a flush hides it
				return r.is(first, "set") && r.is(later, "touch", "incr") && slices.ContainsFunc(r.sequence, isFlush)
			}
			undoesSet := r.is(first, "set") && r.is(later, "touch")
			undoesEither := r.is(first, "set", "delete") && r.is(later, "incr")
			return (undoesSet || undoesEither) && r.origin() < first
		},
	},
	{
		// A `touch` or `gat` revives a deleted item if an `add`, an `incr` or an eviction has replaced the tombstone.
		name: "A touch revives the predecessor of an added item", needsShedding: true,
		fits: func(r result, first, later int) bool {
			revived := r.final != noValue && r.origin() < first
			return revived && r.is(first, "add") && r.follows(first, "delete") && r.is(later, "touch")
		},
	},
	{
		// When the partition ends, a deleted item returns if its value was written during the partition, or shortly before it.
		name: "A newer value outlives a shed delete", needsShedding: true,
		fits: func(r result, first, later int) bool {
			shedDelete := r.is(later, "delete") && r.sequence[later].side == "n3"
			wroteValue := r.origin() == first || (r.is(first, "incr") && r.counts(first))
			return r.final != noValue && shedDelete && wroteValue
		},
	},
	{
		// A command that stores a value, such as `incr`, can undo a flush that it had not seen.
		name: "An incr undoes a flush",
		fits: func(r result, first, later int) bool {
			return r.is(first, "flush") && r.is(later, "incr") && r.counts(later) && r.origin() < first
		},
	},
	{
		// An item that was added after a `delete` or a flush can be lost if another side of a partition has touched or changed its predecessor.
		name: "An added item is lost",
		fits: func(r result, first, later int) bool {
			return r.final == noValue && r.is(first, "add") && r.follows(first, "delete", "flush") && r.is(later, "touch", "incr")
		},
	},
	{
		// After a partition, one `set` discards all increments that missed it, and may return without the changes that followed it on its own side.
		name: "A set returns without its increments",
		fits: func(r result, first, later int) bool {
			set := r.origin()
			returned := set >= 0 && set < first && r.is(set, "set") && r.sequence[set].side == r.sequence[first].side
			return returned && r.is(first, "incr") && !r.counts(first) && r.is(later, "touch", "incr", "add")
		},
	},
	{
		// One of the results is discarded later, and a `touch` at one owner can discard an `incr` at the other.
		name: "An incr is lost to the other owner",
		fits: func(r result, first, later int) bool {
			return r.final != noValue && r.is(first, "incr") && !r.counts(first) && r.is(later, "touch", "incr")
		},
	},
}

func isFlush(c sideCommand) bool { return c.verb == "flush" }

// classify returns the class of a result, or nil if the manual does not admit it.
func (r result) classify(shed bool) *anomaly {
	for i := range anomalies {
		a := &anomalies[i]
		if a.needsShedding && !shed {
			continue
		}
		for later, c := range r.sequence {
			for first := range later {
				if r.sequence[first].side != c.side && a.fits(r, first, later) {
					return a
				}
			}
		}
	}
	return nil
}
