package repair

import "github.com/attunekv/attune/replica/values"

// Verdict says what becomes of an item whose value is missing here. Only [Lost] removes it.
type Verdict int

// The verdicts.
const (
	// Unknown means that a member that may have the value has not answered. Commands fail.
	Unknown Verdict = iota
	// Found means that a member has the value.
	Found
	// Superseded means that a member has overwritten or removed the item. This replica must catch up.
	Superseded
	// Lost means that the item is to be evicted on all members.
	Lost
	// Unreachable means that all commands treat the item as absent until the value is back.
	Unreachable
	// Late means that a read is a miss. Commands that modify the value fail, as it may be back in a moment.
	Late
)

// tally counts the votes of all members of a shard on one value, this member included.
type tally struct {
	votes  [values.NumVotes]int // of the live members; silence is [values.VoteUnknown]
	absent int                  // members that cannot be asked
	// former is set if a replica that is no member any more may return with the value.
	former bool
	// lasting is set if a client waits, and the absent and former members have been away for absentFor.
	lasting bool
}

func (t tally) members() int {
	n := t.absent
	for _, votes := range t.votes {
		n += votes
	}
	return n
}

// lacking returns how many members have answered without the value.
func (t tally) lacking() int { return t.votes[values.VoteMissing] + t.votes[values.VoteEvicted] }

func (t tally) isMajority(n int) bool { return 2*n > t.members() }

// recount changes the votes of n members.
func (t *tally) recount(n int, from, to values.Vote) {
	t.votes[from] -= n
	t.votes[to] += n
}

// rules is what a verdict depends on besides the votes. The zero value accepts only a proof of loss.
type rules struct {
	ordered bool // the level is linearizable or sequential, where only an eviction allows a miss
	servers bool // the backend is on cache servers
	evicts  bool // the policy may evict the item anyway
}

// majorityDecides reports whether members whose servers have evicted a value can outvote the silent ones. Otherwise servers
// that evict by themselves, and one dead machine, would turn ordinary misses into errors.
func (r rules) majorityDecides() bool { return r.servers && r.evicts }

// judge decides whether a value is lost, for reads and for the backfill, in both engines. That a member has not received
// the value, or has restarted, says nothing about its peers. So it counts only if all members lack the value,
// or if a cache would otherwise fail reads for as long as a machine is down.
func (r rules) judge(t tally) Verdict {
	outvoted := r.majorityDecides() && t.isMajority(t.votes[values.VoteEvicted])
	worthWaiting := t.former && (!r.majorityDecides() || t.votes[values.VoteEvicted] == 0)
	onlyAbsentMayHave := t.isMajority(t.lacking()) && t.lacking()+t.absent == t.members()
	givenUp := r.evicts && t.lasting && onlyAbsentMayHave
	switch {
	case t.votes[values.VoteHas] > 0:
		return Found
	case t.votes[values.VoteSuperseded] > 0:
		return Superseded
	case t.lacking() == t.members() && !worthWaiting:
		return Lost
	case r.ordered && (outvoted || givenUp):
		return Lost
	case r.ordered:
		return Unknown
	case outvoted, t.votes[values.VoteUnknown] == 0:
		return Unreachable
	case r.servers && t.lacking() > 0:
		return Late
	}
	return Unknown
}
