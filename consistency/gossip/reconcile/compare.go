package reconcile

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/sketch"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/replica/index"
)

// onCells processes a CELLSOF response: the requested cells or lists. It reports false if they are malformed.
func (r *Reconciler) onCells(q *request, rd *wire.Reader, horizon attune.Version) (ok bool) {
	p := r.pull
	theirs, ok := readPart(rd)
	if !ok || !rd.End() {
		return false
	}
	if q.parts == 0 {
		if len(theirs.cells) == 0 || len(theirs.cells) > max(q.cells, 1) {
			return false
		}
		r.compareWhole(&theirs, horizon)
		return true
	}
	found, done := r.comparePart(q.first, &theirs, horizon)
	if done {
		p.search.partDecoded(found)
	} else {
		p.search.repeatPart(q.first, len(theirs.cells))
	}
	return true
}

// compareWhole compares cells of the whole index. If they do not decode, it plans the next request: more cells, or
// the index in parts.
func (r *Reconciler) compareWhole(t *partOf, horizon attune.Version) {
	p, n := r.pull, len(t.cells)
	own := r.state.Cell().Count
	if p.parts == 0 {
		p.parts = partsOf(max(own, t.items))
	}
	if p.aside.count > maxScan { // wholeCells would take too long
		p.search.becomeParts(p.parts, p.search.cells)
		return
	}
	d := sketch.NewDecoder(r.secret, n)
	if done, _ := d.Add(r.wholeCells(n), t.cells); done {
		r.compare(d.Theirs(), d.Ours(), horizon)
		p.search.becomeDecoded()
		return
	}
	least := max(own-t.items, t.items-own) // a lower bound of the number of keys that differ
	if p.search.growWhole(n, least) {
		return
	}
	p.window.extra = 0 // the first part shows how many cells the others need
	cells := cellsFor(int(max(least, state.SketchCells)) / p.parts)
	if own == 0 {
		cells = asList // everything is missing
	}
	p.search.becomeParts(p.parts, cells)
}

// wholeCells returns the first n cells of the local index, as if the records kept aside were applied.
func (r *Reconciler) wholeCells(n int) []sketch.Cell {
	p := r.pull
	cells := r.state.Cells()[:n]
	if p.aside.bytes == 0 {
		return cells
	}
	over := sketch.New(r.secret, 0, n)
	for i := range p.aside.parts {
		for hash, is := range r.marksAside(i) {
			was := r.state.Replica.Index.MarkOf(hash)
			if !is.Newer(was) {
				continue
			}
			if was != 0 {
				over.Remove(sketch.Item{Key: state.SketchKey(hash), Mark: uint64(was)})
			}
			over.Insert(sketch.Item{Key: state.SketchKey(hash), Mark: uint64(is)})
		}
	}
	// The cells of the sum of two sets are the sums of their cells.
	sum := over.Cells()
	for i := range sum {
		sum[i].Key ^= cells[i].Key
		sum[i].Mark ^= cells[i].Mark
		sum[i].Sum ^= cells[i].Sum
		sum[i].Count += cells[i].Count
	}
	return sum
}

// comparePart compares a part of the index with the source's part. It returns the size of the difference, and whether
// the difference could be decoded.
func (r *Reconciler) comparePart(i int, t *partOf, horizon attune.Version) (found int, done bool) {
	own := r.localItems(i)
	if t.cells != nil {
		d := sketch.NewDecoder(r.secret, len(t.cells))
		if done, _ := d.Add(r.cellsOf(own, len(t.cells)), t.cells); !done {
			return 0, false
		}
		r.compare(d.Theirs(), d.Ours(), horizon)
		return len(d.Theirs()) + len(d.Ours()), true
	}
	only := make(map[sketch.Item]struct{}, len(own))
	for _, it := range own {
		only[it] = struct{}{}
	}
	var ours []sketch.Item
	theirs := t.list[:0]
	for _, it := range t.list {
		if _, both := only[it]; both {
			delete(only, it)
		} else {
			theirs = append(theirs, it)
		}
	}
	for _, it := range own {
		if _, left := only[it]; left {
			ours = append(ours, it)
		}
	}
	r.compare(theirs, ours, horizon)
	return len(theirs) + len(ours), true
}

// marksAside returns the newest mark of each key of a part that has a record aside, unless a flush has removed it.
func (r *Reconciler) marksAside(i int) map[attune.KeyHash]index.Mark {
	marks, floor := make(map[attune.KeyHash]index.Mark), r.state.Replica.Index.Floor()
	for c := range r.pull.aside.changes(r.state.Replica, i) {
		m := state.MarkOf(&c)
		if m.Version() > floor && m.Newer(marks[c.Key.Hash]) {
			marks[c.Key.Hash] = m
		}
	}
	return marks
}

// localItems lists the local entries of a part, as if the records kept aside were applied. Its span must be listed.
func (r *Reconciler) localItems(i int) []sketch.Item {
	listed := r.pull.local.items[partAt(i, r.pull.parts).sub]
	if r.pull.aside.parts[i] == nil {
		return listed
	}
	items, aside := r.items[:0], make(map[uint64]index.Mark)
	for hash, m := range r.marksAside(i) {
		aside[state.SketchKey(hash)] = m
	}
	for _, it := range listed {
		if m, ok := aside[it.Key]; ok {
			delete(aside, it.Key)
			if m.Newer(index.Mark(it.Mark)) {
				if m.Evicted() && m.Version() <= r.pull.Horizon { // it will leave no tombstone
					continue
				}
				it.Mark = uint64(m)
			}
		}
		items = append(items, it)
	}
	for key, m := range aside {
		items = append(items, sketch.Item{Key: key, Mark: uint64(m)})
	}
	r.items = items
	return items
}

// compare records which keys of a difference are newer at the source, and which local items are obsolete. horizon is
// the GC horizon in the source's response.
func (r *Reconciler) compare(theirs, ours []sketch.Item, horizon attune.Version) {
	p := r.pull
	floor, ownHorizon := max(p.Floor, r.state.Replica.Index.Floor()), r.state.Replica.Index.Collected()
	here := make(map[uint64]index.Mark, len(ours))
	for _, it := range ours {
		here[it.Key] = index.Mark(it.Mark)
	}
	p.differing += len(theirs)
	for _, it := range theirs {
		m := index.Mark(it.Mark)
		own, known := here[it.Key]
		delete(here, it.Key)
		newer := m.Version() > ownHorizon // without a local entry, a version up to the horizon would be rejected
		if known {
			newer = m.Newer(own)
		}
		// A mark does not show whether the source is about to collect its entry, and so rejects the one here.
		mayBeObsolete := !own.Evicted() && m.Version() < own.Version() && own.Version() <= horizon
		if (newer || mayBeObsolete) && m.Version() > floor {
			p.wants = append(p.wants, it.Key)
		}
	}
	p.differing += len(here)
	// Up to its horizon, the source has every item, or has collected its tombstone. Items
	// that it lacks date from before this member was expelled.
	for _, it := range ours {
		m := index.Mark(it.Mark)
		if _, alone := here[it.Key]; alone && m.Version() > floor && m.Version() <= horizon {
			p.obsolete = append(p.obsolete, it)
		}
	}
}
