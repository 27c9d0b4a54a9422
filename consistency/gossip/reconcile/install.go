package reconcile

import (
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/sketch"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/internal/report/loss"
	"github.com/attunekv/attune/replica"
)

// onRecords processes a RECORDS response. It reports false if the response is malformed.
func (r *Reconciler) onRecords(q *request, rd *wire.Reader, horizon attune.Version) (ok bool) {
	p := r.pull
	received := p.received[:0]
	n, size := 0, len(rd.Rest)
	for ; len(rd.Rest) > 0; n++ {
		if n == len(q.keys) {
			return false
		}
		count := rd.U8()
		for range count {
			c, ok := rd.Entry()
			if !ok {
				return false
			}
			received = append(received, c)
			if collectable := c.Item.Version <= horizon && !c.Item.Live(hlc.Millis(horizon)); collectable && count == 1 {
				r.missing(q.keys[n], c.Item.Version, horizon)
			}
		}
		if count == 0 {
			r.missing(q.keys[n], 0, horizon)
		}
	}
	if !rd.End() || (n == 0 && len(q.keys) > 0) {
		return false
	}
	p.received = received
	defer clear(received) // they point into the frame
	p.wants = append(p.wants, q.keys[n:]...)
	if n > 0 {
		p.fitting = min(n*recordsBytes/size+1, wantKeys)
	}
	p.vectorUnknown = r.state.Causal && q.flags&withVector == 0
	now := r.state.Clock.Mono()
	for i := range received {
		c := &received[i]
		if c.Key.Text != nil {
			c.Key.Hash = r.state.Replica.Hash(c.Key.Text)
		}
		p.hasValues = p.hasValues || len(c.Item.Value) > 0
		r.state.Observe(c.Item.Version, now)
		r.state.PreventRevival(c, now)
		if p.apart && !r.evictsItem(c) {
			p.aside.add(c, p.parts)
		} else if r.state.Merge(c, now) {
			p.applied++
		}
	}
	return true
}

// evictsItem reports whether c is an eviction, and its key has an item here. Such a record need not wait for its causes,
// as this member could have evicted the item itself; and in a full cache it frees the memory for the records that wait.
// Other evictions do wait: one may end the flush of a prefix, and so depend on the removal of the flushed items.
func (r *Reconciler) evictsItem(c *attune.Change) bool {
	return state.MarkOf(c).Evicted() && r.state.Replica.Index.HasItem(c.Key.Hash)
}

// missing handles a key that the source no longer has, or is about to collect. removed is the version of its entry there,
// or 0. A newer local entry up to the source's horizon is obsolete.
func (r *Reconciler) missing(key uint64, removed, horizon attune.Version) {
	r.buf = r.state.Replica.Fetch(key, r.buf, func(h replica.Held) {
		if removed < h.Item.Version && h.Item.Version <= horizon {
			r.pull.obsolete = append(r.pull.obsolete, sketch.Item{Key: key, Mark: uint64(h.Mark)})
		}
	})
}

// conclude is called when a pull has all records. It ends the pull if all needed updates have arrived, too.
func (r *Reconciler) conclude(now time.Duration) {
	p := r.pull
	p.finished = p.finished || r.install(now)
	if p.finished && !r.state.Synced && r.state.ContinueRelease(now) {
		return // a new member fetches its missing values next, so the index must name those of the overflow
	}
	// A member joining a causal cluster has installed records of different times: it is
	// consistent once it covers the vector of the last one.
	if p.finished && r.state.Covers(p.Need) {
		r.succeed(now)
		return
	}
	if lacking := r.lacking(p.Need); p.waiting == 0 || lacking < p.lacking {
		p.waiting, p.lacking = now, lacking
	} else if now-p.waiting > roundAfter {
		r.nextRound(now)
	}
}

// lacking returns how many updates of a vector have not taken effect here.
func (r *Reconciler) lacking(vector []wire.Dependency) (n uint64) {
	for _, d := range vector {
		n += d.Seq - min(r.state.Seq(d.Origin), d.Seq)
	}
	return n
}

// install ends a round. Records that were kept aside are applied atomically, with the updates up to
// the time of the last record: it reports false, and does nothing, if one of these updates is missing.
func (r *Reconciler) install(now time.Duration) bool {
	p := r.pull
	if !p.apart {
		r.state.RaiseFloor(p.Floor)
		r.state.MergeAll(slices.Values(p.obsoleteRules), p.Horizon)
		if p.keepsVector && p.Horizon <= r.state.Replica.Index.Collected() {
			p.Vector = nil
		}
		p.moved = r.state.Adopt(&p.Transfer, now) || p.moved
		return true
	}
	between, ok := r.state.Between(&p.Transfer)
	if ok && p.aside.count+between.Count > largeInstall && r.state.Replica.Index.Installing() == nil {
		r.state.Replica.Index.AnnounceInstall()
		p.waiting = now
		return false // until the next tick, so that the commands in progress can end
	}
	defer r.state.Replica.Index.EndInstall()
	if ok {
		applied, moved := r.state.Install(&p.Transfer, p.aside.all(r.state.Replica), between, now)
		p.applied, p.moved = p.applied+applied, p.moved || moved
	}
	return ok
}

// largeInstall is the number of records above which an install is announced, and so made in steps.
const largeInstall = 16 << 10

// evictObsolete evicts the obsolete items that a response has shown, or keeps these evictions aside. horizon is that of
// the source.
func (r *Reconciler) evictObsolete(horizon attune.Version) {
	p := r.pull
	for some := range slices.Chunk(p.obsolete, wantKeys) {
		var items []attune.Change
		for _, c := range r.evictionsOf(some) {
			p.evicted++
			switch {
			case p.apart:
				p.aside.add(&c, p.parts)
			case r.state.Replica.Index.IsRule(c.Key.Hash):
				p.obsoleteRules = append(p.obsoleteRules, c)
			default:
				items = append(items, c)
			}
		}
		r.state.MergeAll(slices.Values(items), horizon)
	}
	p.obsolete = p.obsolete[:0]
}

// evictionsOf returns evictions of those items that are unchanged.
func (r *Reconciler) evictionsOf(items []sketch.Item) (cs []attune.Change) {
	for _, it := range items {
		r.buf = r.state.Replica.Fetch(it.Key, r.buf, func(h replica.Held) {
			if uint64(h.Mark) == it.Mark && !h.Item.Deleted {
				v := h.Item.Version
				cs = append(cs, attune.Change{Key: attune.Key{Hash: h.Key.Hash}, Item: attune.Item{Deleted: true, Version: v}, Prior: v})
			}
		})
	}
	return cs
}

// succeed ends the pull.
func (r *Reconciler) succeed(now time.Duration) {
	p := r.pull
	r.DropPull()
	r.stats.Took = now - p.began
	r.stats.Done++
	r.stats.Differing = uint64(p.differing)
	r.stats.Repaired += uint64(p.applied)
	r.stats.Obsolete += uint64(p.evicted)
	if p.evicted > 0 && p.lateWrites {
		r.state.Log.Warn("dropped items that peers do not have, as they collected tombstones without this controller: writes that only it had may be among them",
			zap.Int("items", p.evicted), loss.Expelled.Field())
	} else if p.evicted > 0 {
		r.state.Log.Info("dropped items that peers deleted, evicted or never received while this controller was absent, and of which they keep no tombstones", zap.Int("items", p.evicted))
	}
	r.backoff.add(p.from, now)
	if p.moved || p.applied > 0 || p.evicted > 0 {
		r.backoff = backoff{}
		r.state.Log.Info("reconciled with a peer", zap.String("peer", p.name), zap.Int("differing", p.differing),
			zap.Int("records", p.applied), zap.Duration("in", r.stats.Took))
	}
	r.notBefore = now
	onlyDiffered := !p.moved && p.done == nil // it lacked no updates, and no Sync asked for it
	if p.scanned && onlyDiffered {
		r.restUntil = now + time.Duration(r.state.Replica.Len())*restPerItem
	}
	if p.done != nil {
		p.done(nil)
	}
}
