package gossip

import (
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/codec"
	"github.com/attunekv/attune/consistency/gossip/sketch"
	"github.com/attunekv/attune/replica"
)

// take processes the requested records.
func (r *reconciler) take(rd *reader, horizon attune.Version) (ok bool) {
	p := r.pull
	var came []attune.Change
	n := 0
	for ; len(rd.b) > 0; n++ {
		if n == len(p.asked.keys) {
			return false
		}
		count := rd.u8()
		for range count {
			c, ok := rd.held()
			if !ok {
				return false
			}
			came = append(came, c)
		}
		if count == 0 {
			r.missing(p.asked.keys[n], horizon)
		}
	}
	if !rd.end() || n == 0 && len(p.asked.keys) > 0 {
		return false
	}
	p.wants = p.wants[n:]
	p.vectorUnknown = r.k.causal && p.asked.flags&withVector == 0
	now := r.k.clock.mono()
	for i := range came {
		c := &came[i]
		if c.Key.Text != nil {
			c.Key.Hash = r.k.replica.Hash(c.Key.Text)
		}
		r.k.observe(c.Item.Version, now)
		if p.apart {
			p.keep(c)
		} else if r.merge(c, now) {
			p.applied++
		}
	}
	return true
}

// missing notes that the source has no entry for a key any more.
func (r *reconciler) missing(key uint64, horizon attune.Version) {
	r.buf = r.k.replica.Fetch(key, r.buf, func(h replica.Held) {
		if h.Item.Version <= horizon {
			r.pull.obsolete = append(r.pull.obsolete, sketch.Item{Key: key, Mark: uint64(h.Mark)})
		}
	})
}

// keep puts a record aside.
func (p *pull) keep(c *attune.Change) {
	p.bytes += len(c.Item.Value)
	i, known := p.at[c.Key.Hash]
	switch {
	case !known:
		i = len(p.changes)
		p.at[c.Key.Hash] = i
		segment := c.Key.Hash[0] >> 56
		p.inSegment[segment] = append(p.inSegment[segment], i)
		p.changes = append(p.changes, *c)
	case markOf(c).Newer(markOf(&p.changes[i])):
		p.bytes -= len(p.changes[i].Item.Value)
		p.changes[i] = *c
	}
}

// merge applies a record.
func (r *reconciler) merge(c *attune.Change, now time.Duration) bool {
	k := r.k
	was, is, applied, _ := k.replica.Merge(c, false, now) // bytes that do not fit are left to read repair
	if applied {
		k.sketched(c.Key.Hash, was, is)
		k.noteHeld(c)
		k.arrived(c)
	}
	return applied
}

// conclude ends a pull that has all the records, if it has all the updates, too.
func (r *reconciler) conclude(now time.Duration) {
	p := r.pull
	if !p.finished && p.apart {
		p.finished = r.install(now)
	} else if !p.finished {
		p.finished = true
		r.k.raiseFloor(p.floor)
		for _, c := range r.obsoleteEvictions() {
			r.merge(&c, now)
		}
		r.reached(nil, now)
	}
	// A member joining a causal cluster has installed records of different times: it is
	// consistent once it covers the vector of the last one.
	if p.finished && r.k.covers(p.need) {
		r.succeed(now)
		return
	}
	if p.waiting == 0 {
		p.waiting = now
	} else if now-p.waiting > roundAfter {
		r.nextRound(now)
	}
}

// obsoleteEvictions returns evictions of the obsolete items that are unchanged.
func (r *reconciler) obsoleteEvictions() (cs []attune.Change) {
	for _, it := range r.pull.obsolete {
		r.buf = r.k.replica.Fetch(it.Key, r.buf, func(h replica.Held) {
			if uint64(h.Mark) == it.Mark && !h.Item.Deleted {
				v := h.Item.Version
				cs = append(cs, attune.Change{Key: attune.Key{Hash: h.Key.Hash}, Item: attune.Item{Deleted: true, Version: v}, Prior: v})
			}
		})
	}
	if len(cs) > 0 {
		r.obsolete += uint64(len(cs))
		r.k.log.Warn("dropped items that peers deleted, or never received, while this controller was absent longer than tombstone-max-age", zap.Int("items", len(cs)))
	}
	return cs
}

// succeed ends the pull.
func (r *reconciler) succeed(now time.Duration) {
	k, p := r.k, r.pull
	r.pull = nil
	r.took = now - p.began
	k.reconciles++
	k.differing = uint64(p.differing)
	k.repaired += uint64(p.applied)
	if r.backoff = min(max(2*r.backoff, idleEvery), maxPullBackoff); p.moved || p.applied > 0 {
		r.backoff = 0
		k.log.Info("reconciled with a peer", zap.String("peer", p.name), zap.Int("differing", p.differing),
			zap.Int("records", p.applied), zap.Duration("in", r.took))
	}
	r.notBefore = now + r.backoff
	if p.done != nil {
		p.done(nil)
	}
}

// reached adopts the source's vector, then adds the intermediate updates. Earlier
// updates never entered the ring, so this member cannot send them.
func (r *reconciler) reached(between []heldUpdate, now time.Duration) {
	k, p := r.k, r.pull
	for _, d := range p.vector {
		if own := k.reach(d.origin); d.seq > own.seq && d.origin != k.id {
			k.advance(own, d.seq, now)
			k.ring.dropped[d.origin] = max(k.ring.dropped[d.origin], d.seq)
			p.moved = true
		}
	}
	k.noteVector(p.vector)
	for i := range between {
		u := &between[i]
		k.advance(k.reach(u.origin), u.seq, now)
		k.ring.add(u.update)
	}
	if p.horizon > k.replica.Collected() {
		k.collected(p.horizon)
	}
	k.release(now)
	k.env.scheduleFlush()
}

// between returns the held updates between the source's first and last vector; ok if
// none is missing.
func (r *reconciler) between() (us []heldUpdate, ok bool) {
	k, p := r.k, r.pull
	first := make(map[uint64]uint64, len(p.vector))
	for _, d := range p.vector {
		first[d.origin] = d.seq
	}
	for _, d := range p.need {
		if d.origin == k.id {
			continue
		}
		for seq := max(k.seqOf(d.origin), first[d.origin]) + 1; seq <= d.seq; seq++ {
			u, ok := k.held.origin[d.origin][seq]
			if !ok {
				return nil, false
			}
			us = append(us, u)
		}
	}
	return us, true
}

// install atomically applies the records kept aside, and the updates up to the time of
// the last record. It reports false, and does nothing, if one of these updates is
// missing.
func (r *reconciler) install(now time.Duration) bool {
	k, p := r.k, r.pull
	between, ok := r.between()
	if !ok {
		return false
	}
	floor := p.floor
	changes := append(p.changes, r.obsoleteEvictions()...)
	for i := range between {
		rec := &between[i].rec
		k.observe(rec.Version, now)
		if rec.Kind == codec.KindFlush {
			floor = max(floor, rec.Version)
			continue
		}
		c := rec.Change
		if c.Key.Text != nil {
			c.Key.Hash = k.replica.Hash(c.Key.Text)
		}
		changes = append(changes, c)
	}
	// Flush first: it invalidates older versions of any origin, and no local write can
	// intervene.
	k.raiseFloor(floor)
	applied := make([]bool, len(changes))
	k.replica.MergeAll(changes, func(i int, was, is replica.Mark, ok bool, _ error) {
		if applied[i] = ok; ok {
			p.applied++
			k.sketched(changes[i].Key.Hash, was, is)
		}
	})
	for i := range changes {
		if applied[i] {
			k.noteHeld(&changes[i])
			k.arrived(&changes[i])
		}
	}
	r.reached(between, now)
	return true
}
