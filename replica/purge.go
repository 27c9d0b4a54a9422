package replica

import (
	"bytes"
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
)

const (
	// purgeBatch is how many removals the engine gets at a time.
	purgeBatch = 256
	// After a step a Purge pauses for purgeShare times its duration, and at least minPurgePause. While it makes no
	// progress, the minimum pause doubles up to maxPurgePause.
	purgeShare    = 9
	minPurgePause = time.Second
	maxPurgePause = time.Minute
)

// Purge removes the items that rules have flushed, and then the rules. The index finds items only by hash, so a
// Purge lists all keys: one pass serves all rules. Like eviction, it only proposes removals to the engine.
//
// A rule may be removed once the index has no entry that it could match. An entry whose key the backend did not
// list could have any key, so it keeps all newer rules from being removed.
//
// With tombstones, replicas receive the removals in any order. So removing a rule takes two GC horizons:
//
//  1. A horizon passes the rule. All replicas have it, and touch no flushed item any more.
//  2. At a later time T the index here has no entry that the rule could match.
//  3. A horizon passes T. All replicas have the removals, and this one has all touches. If one of
//     these brought a flushed item back, it continues at 2.
type Purge struct {
	Replica *Replica
	// Remove asks the engine to remove exactly version Prior of each key, and returns when the removals are applied
	// here, or have failed.
	Remove func(ctx context.Context, removals []attune.Change)
	// Active reports whether this replica is responsible for purging now.
	Active func() bool
	// Now is the engine's clock, in unix milliseconds.
	Now func() int64

	clean attune.Version // rules up to it match no entry here
	// Rules up to due may be removed when the horizon is beyond after, which is the time T above.
	due, after attune.Version
}

// Run takes steps while there are rules, until ctx ends.
func (p *Purge) Run(ctx context.Context, log *zap.Logger) {
	t := &p.Replica.rules
	rest, took := minPurgePause, time.Duration(0)
	for ctx.Err() == nil {
		if !p.Replica.HasPrefixes() {
			select {
			case <-t.added:
			case <-ctx.Done():
			}
			continue
		}
		select {
		case <-time.After(max(rest, purgeShare*took)):
		case <-ctx.Done():
			return
		}
		if !p.Active() {
			rest, took = minPurgePause, 0
			continue
		}
		began, newest := time.Now(), attune.Version(t.newest.Load())
		if err := p.Step(ctx); err != nil && ctx.Err() == nil {
			log.Warn("cannot list the keys of the backend: items of flushed prefixes keep their memory; retrying", zap.Error(err))
		}
		took, rest = time.Since(began), min(2*rest, maxPurgePause)
		if p.clean >= newest {
			rest = minPurgePause
		}
	}
}

// Step makes a pass if rules may match entries, and removes the rules that are not needed any more.
// Errors: those of [Replica.Keys].
func (p *Purge) Step(ctx context.Context) (err error) {
	r := p.Replica
	horizon := r.Collected() // read first: all changes up to it have arrived by the time of recheck
	p.recheck()
	if newest := attune.Version(r.rules.newest.Load()); p.clean < newest {
		listed := new([segments]view) // a bit for each entry
		r.openEmptyViews(listed, nil)
		defer r.closeViews(listed)
		err = p.removeItems(ctx, listed)
		if err == nil {
			p.clean = max(p.clean, p.verify(listed, newest))
			p.recheck()
		}
	}
	switch {
	case !r.tombs:
		p.remove(ctx, r.rules.removals(p.clean))
	case horizon > p.after:
		p.remove(ctx, r.rules.removals(p.due))
		p.due, p.after = min(p.clean, horizon), attune.Version(entryTime(p.Now())+1)<<timeShift
	}
	return err
}

// recheck lowers clean and due for rules and items that arrived since its last call.
func (p *Purge) recheck() {
	intact := p.Replica.rules.takeIntact()
	p.clean, p.due = min(p.clean, intact), min(p.due, intact)
}

// removeItems removes the flushed items that the backend lists, and marks the entries of the other keys in listed.
func (p *Purge) removeItems(ctx context.Context, listed *[segments]view) (err error) {
	r := p.Replica
	var batch []attune.Change
	visit := func(text []byte) bool {
		h := r.Hash(text)
		s := r.segment(h)
		s.mu.Lock()
		if e := r.lookup(s, h); e != nil && r.rules.hides(s, e, text) {
			c := removal(e.hash, e.version)
			c.Key.Text = bytes.Clone(text)
			batch = append(batch, c)
		} else if e, at := s.find(h); e != nil {
			listed[h[0]>>56].mark(at)
		}
		s.mu.Unlock()
		if len(batch) == purgeBatch {
			p.remove(ctx, batch)
			batch = batch[:0]
		}
		return ctx.Err() == nil
	}
	unlisted := r.rules.unlisted.takeAll()
	for _, key := range unlisted {
		visit(key.Text)
	}
	err = r.Keys(ctx, visit)
	p.remove(ctx, batch)
	for _, key := range unlisted {
		if r.InspectIndex(key).State == Flushed { // its removal has failed
			r.rules.unlisted.add(key)
		}
	}
	if err == nil {
		err = context.Cause(ctx)
	}
	return err
}

// verify returns the version, at most newest, up to which all items in the index are among listed.
func (p *Purge) verify(listed *[segments]view, newest attune.Version) attune.Version {
	r := p.Replica
	clean, now := newest, entryTime(p.Now())
	r.walkAll(func(s *segment, e *entry, at uint32) {
		if e.bare() || e.version <= r.Floor() || e.expired(now) {
			return
		}
		if !listed[e.hash[0]>>56].pending(at) {
			clean = min(clean, s.storedOf(e)-1)
		}
	})
	return clean
}

// remove passes removals to the engine in batches. It pauses after each full batch, to leave time for the writes of
// clients.
func (p *Purge) remove(ctx context.Context, removals []attune.Change) {
	for batch := range slices.Chunk(removals, purgeBatch) {
		if ctx.Err() != nil || !p.Active() {
			return
		}
		p.Remove(ctx, batch)
		if len(batch) == purgeBatch {
			time.Sleep(time.Millisecond)
		}
	}
}
