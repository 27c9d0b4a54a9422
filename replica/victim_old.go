package replica

import (
	"cmp"
	"slices"

	"github.com/attunekv/attune/replica/policy"
)

// oldReach is how many entries one selection searches for old items.
const oldReach = 64 << 10

// oldSearch is a cyclic pass over the index for items that are past the least age. Samples miss such items if they
// are few, though they may be large and fill most of the cache. All that the search finds become victims, and no item
// gets old until the cutoff advances. So one round is enough for each cutoff.
type oldSearch struct {
	pass
	cutoff policy.Cutoff
	left   int // how many segments have yet to be searched for that cutoff
}

// spareYoung returns the victims of a sample without the young ones, unless no old item is left.
func (sel *selection) spareYoung(sampled []candidate) []candidate {
	young := 0
	for young < len(sampled) && policy.IsYoungWorth(sampled[young].worth) {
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
	search := &sel.r.victims.old
	if sel.cutoff > search.cutoff {
		search.cutoff = sel.cutoff
		search.left = segments + 1 // the first one may have been begun
	}
	sampled := len(victims)
	visit := func(_ *segment, e *entry, _ uint32) {
		if sel.cutoff.Young(e.usedAt()) || e.bare() || e.hash == sel.spare || sel.r.freeable(e) {
			return
		}
		known := slices.ContainsFunc(victims[:sampled], func(c candidate) bool { return c.hash == e.hash })
		if !known && (sel.eligible == nil || sel.eligible(e.hash)) {
			victims = append(victims, candidateOf(e, sel.worth(e)))
		}
	}
	for reach := oldReach; reach > 0 && search.left > 0 && len(victims) < sampled+batch; {
		reach -= sel.r.walk(&search.pass, walkChunk, visit)
		if search.pos == 0 {
			search.segment %= segments
			search.left--
		}
	}
	slices.SortFunc(victims, func(a, b candidate) int { return cmp.Compare(b.worth, a.worth) })
	return victims
}
