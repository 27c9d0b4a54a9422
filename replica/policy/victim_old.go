package policy

import (
	"cmp"
	"slices"

	"github.com/attunekv/attune/replica/index"
)

// oldReach is how many entries one selection searches for old items.
const oldReach = 64 << 10

// oldSearch is a cyclic pass over the index for items that are past the least age. Samples miss such items if they
// are few, though they may be large and fill most of the cache. All that a round finds become victims, so the next
// round is due only when the oldest of the other items has become old.
type oldSearch struct {
	index.Pass
	left   int    // how many segments the round has yet to search
	oldest uint64 // the earliest time of use of the young items that the round has passed
}

// spareYoung returns the victims of a sample without the young ones, unless no old item is left.
func (sel *selection) spareYoung(sampled []candidate) []candidate {
	young := 0
	for young < len(sampled) && isYoungWorth(sampled[young].worth) {
		young++
	}
	victims := sampled
	if young > len(sampled)/2 {
		victims = sel.searchOld(sampled)
	}
	if len(victims) == young {
		return victims
	}
	return slices.Delete(victims, 0, young)
}

// searchOld continues the oldSearch, and appends about a batch of old items to victims.
func (sel *selection) searchOld(victims []candidate) []candidate {
	search := &sel.p.victims.old
	if !sel.cutoff.Young(search.oldest) {
		search.oldest = sel.now
		search.left = index.Segments + 1 // the first one may have been begun
	}
	sampled := len(victims)
	visit := func(_ *index.Segment, e *index.Entry, _ uint32) {
		switch used := e.UsedAt(); {
		case e.Bare():
			return
		case sel.cutoff.Young(used):
			search.oldest = min(search.oldest, used)
			return
		case e.Hash() == sel.spare || sel.p.freeable(e) || sel.p.protects(e, sel.now):
			return
		}
		known := slices.ContainsFunc(victims[:sampled], func(c candidate) bool { return c.hash == e.Hash() })
		if !known && (sel.eligible == nil || sel.eligible(e.Hash())) {
			victims = append(victims, candidateOf(e, sel.worth(e)))
		}
	}
	for reach := oldReach; reach > 0 && search.left > 0 && len(victims) < sampled+batch; {
		reach -= sel.p.index.Walk(&search.Pass, index.WalkChunk, visit)
		if search.Wrap() {
			search.left--
		}
	}
	slices.SortStableFunc(victims, func(a, b candidate) int { return cmp.Compare(b.worth, a.worth) })
	return victims
}
