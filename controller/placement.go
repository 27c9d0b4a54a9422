package controller

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/placement"
)

const (
	// decideEvery is how often the directory's leader checks whether shards should move.
	decideEvery = 250 * time.Millisecond
	// awayAfter is how long a controller may be unresponsive before shards with two replicas continue
	// without it.
	awayAfter = 5 * time.Second
	// newAfter is how long a controller must have been ready before it is given shards, unless
	// replace-after is less.
	newAfter = time.Minute
)

// presences records, by id, since when each controller has been responsive or unresponsive.
type presences map[uint64]presence

type presence struct {
	alive bool
	since time.Time
}

// decide updates the shard map on membership changes, while this controller leads the directory.
func (k *keeper) decide(f founding) {
	seen := make(presences)
	for sleep(k.ctx, k.pace(decideEvery)) {
		if k.directory.group.Status().Role != "leader" {
			if len(seen) > 0 {
				clear(seen)
				k.directory.group.SetHolders(nil)
			}
		} else if err := k.rebalance(f, seen); err != nil && k.ctx.Err() == nil {
			k.n.log.Warn("the map of shards could not be changed; trying again", zap.Error(err))
		}
	}
}

// rebalance stores the next map, if it differs.
func (k *keeper) rebalance(f founding, seen presences) error {
	m, it, err := k.plan()
	if err != nil {
		return err
	}
	reports := k.reports(k.ctx, liveMembers(k.c))
	cs := k.controllers(seen, m, reports)
	if m == nil {
		if k.directory.engine.Health() != nil || len(reports) < f.Controllers {
			return nil
		}
		return k.store(k.ctx, placement.New(k.n.cfg.Keyspaces.Complete(k.n.cfg.Level.String(), f.Shards), f.Replicas, cs, k.c.WallClock().UnixMilli()), it)
	}
	if !k.live() {
		return nil // a shard that restarted empty now would lose the items copied into it
	}
	if m.Migration != nil { // nothing moves meanwhile, for the same reason
		return k.advance(m, it, reports, seen)
	}
	k.removeReplaced(cs)
	next := m.Next(cs, func(shard int, s placement.Seat) placement.State { return reports[s.ID].of(shard, s).State }, k.c.WallClock().UnixMilli())
	if next == m {
		return nil
	}
	if err := k.store(k.ctx, next, it); err != nil {
		return err
	}
	k.logChanges(m, next)
	return nil
}

// removeReplaced removes replaced controllers from the directory. As voters they would count as
// missing for ever, until one more failure costs the quorum. Three stay, as two are no safer.
func (k *keeper) removeReplaced(cs []placement.Controller) {
	var stay []uint64
	for _, c := range cs {
		if c.Alive || !c.Gone {
			stay = append(stay, c.ID)
		}
	}
	if len(stay) < 3 || !slices.ContainsFunc(k.directory.group.Status().Members, func(m consistency.MemberStatus) bool { return !slices.Contains(stay, m.ID) }) {
		stay = nil
	}
	k.directory.group.SetHolders(stay)
}

// logChanges logs the replicas that the next map adds.
func (k *keeper) logChanges(m, next *placement.Map) {
	for i := range next.Shards {
		was, is := &m.Shards[i], &next.Shards[i]
		if !slices.Equal(was.Founders, is.Founders) {
			k.n.log.Error("all replicas of a shard are lost: it begins anew, empty", zap.Int("shard", i+1))
			continue
		}
		for _, s := range is.Seats {
			if s.Life > was.Lives {
				k.n.log.Info("copying a shard", zap.Int("shard", i+1), zap.String("to", s.Name))
			}
		}
	}
}

// controllers lists, as input for placement, the controllers in gossip, the map or the directory.
// Gossip alone is not enough: it drops absent members, and has no record of them after a restart.
func (k *keeper) controllers(seen presences, m *placement.Map, reports map[uint64]report) (cs []placement.Controller) {
	patience := k.n.cfg.ReplaceAfter
	add := func(name string, id uint64) {
		if slices.ContainsFunc(cs, func(c placement.Controller) bool { return c.Name == name }) {
			return
		}
		r, answers := reports[id]
		if p, ok := seen[id]; !ok || p.alive != answers {
			seen[id] = presence{answers, time.Now()}
		}
		since := time.Since(seen[id].since)
		leaving := m != nil && slices.Contains(m.Leaving, name)
		cs = append(cs, placement.Controller{
			Name: name, ID: id, Zone: r.Zone, Keeps: r.Keeps, Alive: answers,
			Gone:  leaving || !answers && since > patience,
			Away:  !answers && since > min(awayAfter, patience),
			Takes: answers && !leaving && (m == nil || m.Held(name) > 0 || since > min(newAfter, patience)),
		})
	}
	for _, of := range k.c.Members() {
		if of.Cluster != 0 {
			add(of.Name, of.ID)
		}
	}
	if m != nil {
		for _, s := range m.Controllers() {
			add(s.Name, s.ID)
		}
	}
	for _, of := range k.directory.group.Status().Members {
		add(of.Name, of.ID)
	}
	return cs
}

// setReplicas changes the number of replicas of each shard. They are added or dropped later.
func (k *keeper) setReplicas(ctx context.Context, replicas int) error {
	return k.update(ctx, func(m *placement.Map) (*placement.Map, error) {
		m.Replicas, m.Epoch = replicas, m.Epoch+1
		return m, k.n.inUse().checkKeyspaces(m.Spaces.Table(), replicas)
	})
}

// update applies edit to the newest map and stores the result, unless edit returns an error. edit may
// be called several times.
func (k *keeper) update(ctx context.Context, edit func(*placement.Map) (*placement.Map, error)) error {
	if err := k.directory.sync(ctx); err != nil {
		return err
	}
	for {
		m, it, err := k.plan()
		if err != nil || m == nil {
			return cmp.Or(err, errNoMap)
		}
		if m, err = edit(m); err != nil {
			return err
		}
		if err := k.store(ctx, m, it); !errors.Is(err, errMapChanged) {
			return err
		}
	}
}

// leave moves this controller's replicas to peers, and calls done when it holds none.
func (k *keeper) leave(done func()) {
	k.leaving.Do(func() {
		k.loops.Go(func() {
			for sleep(k.ctx, reconcileEvery) {
				if over, err := k.markLeaving(); err != nil {
					k.n.log.Warn("the shards of this controller cannot be given up yet; trying again", zap.Error(err))
				} else if over {
					done()
					return
				}
			}
		})
	})
}

// markLeaving marks this controller as leaving in the map, and reports whether it holds no more
// replicas.
func (k *keeper) markLeaving() (over bool, err error) {
	m, it, err := k.plan()
	if err != nil || m == nil {
		return m == nil, err
	}
	if !slices.Contains(m.Leaving, k.n.cfg.Name) {
		m.Leaving, m.Epoch = append(m.Leaving, k.n.cfg.Name), m.Epoch+1
		return false, k.store(k.ctx, m, it)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return m.Held(k.n.cfg.Name) == 0 && len(k.held) == 0, nil
}

// store replaces the shard map if it is unchanged since was, or adds the first one.
func (k *keeper) store(ctx context.Context, m *placement.Map, was attune.Item) error {
	op := attune.Op{Verb: attune.Add, Key: k.directory.key(mapKey), Value: m.Encode()}
	if was.Version != 0 {
		op.Verb, op.Mode, op.Compare = attune.Set, attune.IfCAS, was.CAS
	}
	status, err := k.directory.do(ctx, op)
	if err == nil && status != attune.Stored {
		return errMapChanged
	}
	return err
}

var errMapChanged = errors.New("another controller has changed the map of shards meanwhile")
