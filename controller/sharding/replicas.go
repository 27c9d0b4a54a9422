package sharding

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/controller/shard"
)

const (
	// survivorAfter is how long the last of two replicas stays leaderless before it continues alone.
	survivorAfter = 2 * time.Second
	// transferEvery is how often a leader attempts a leader transfer to the preferred replica.
	transferEvery = 5 * time.Second
	// reopenAfter is the delay before retrying a replica that failed to open.
	reopenAfter = time.Second
	// maxOpening is how many replicas are opened at a time.
	maxOpening = 4
)

// localReplica is a replica of this controller.
type localReplica struct {
	number     int
	assignment placement.Seat
	backend    string // its name
	port       *cluster.Port
	sh         *shard.Shard     // nil until it is open
	placed     *placement.Shard // as last passed to port and engine
	share      int64            // of the memory, if the fullest holder divided it equally
	joins      bool             // it began without data, in a group that has some
	lost       bool             // its files are lost, so the map must give it a new incarnation
	served     bool             // it was ready once
	listed     bool             // the map lists it, if only as reassigned
	reassigned bool             // the map has given it to another controller
	closing    bool             // and it is being closed, once its successor has caught up
	retired    bool             // and clients do not use it any more
	failed     time.Time        // when it could not be opened
	forced     time.Time        // last attempt to continue alone
	offered    time.Time        // last attempt at a leader transfer
}

// serves reports whether clients use the replica. A reassigned replica may have been removed from its
// group without notice, and would serve stale data for ever.
func (h *localReplica) serves() bool {
	if !h.served || h.lost || !h.listed || h.retired {
		return false
	}
	return !h.reassigned || h.sh.Engine.Health() == nil
}

// reconcileShard opens, maintains or closes the replica of a shard. current is that of the keeper.
func (k *Manager) reconcileShard(number int, m *placement.Map, current bool) {
	sh := &m.Shards[number-1]
	all := sh.All()
	i := slices.IndexFunc(all, func(s placement.Seat) bool { return s.ID == k.id })
	h := k.replicas[number]
	switch {
	case h == nil && i >= 0 && k.opens(number, all[i], i >= len(sh.Seats)):
		k.open(number, m, all[i])
	case h == nil && !k.cleaned[number] && current: // an older map may not list the files yet
		k.cleaned[number] = true
		k.loops.Go(func() { k.cleanUp(number) })
	case h == nil:
	case h.sh != nil:
		h.listed, h.reassigned = slices.Contains(all, h.assignment), !slices.Contains(sh.Seats, h.assignment)
		if m.Space(number) == nil {
			h.port.Retire()
		}
		k.maintain(h, sh)
	case h.lost && !slices.Contains(all, h.assignment), !h.lost && !h.failed.IsZero() && time.Since(h.failed) > reopenAfter:
		delete(k.replicas, number)
	}
}

// opens reports whether the replica of a seat of this controller is to be opened.
func (k *Manager) opens(number int, seat placement.Seat, reassigned bool) bool {
	if reassigned {
		// After a restart it may still be the source of its successor, or have writes that no other one has.
		return !k.cleaned[number] && k.storage.layout.hasFiles(number, seat)
	}
	// A map from disk may be older than the files, which opening an earlier replica would delete.
	seat.Life++
	return !k.storage.layout.ran(number, seat)
}

// maintain does the periodic work for an open replica.
func (k *Manager) maintain(h *localReplica, sh *placement.Shard) {
	if h.placed != sh && h.listed {
		h.placed = sh
		h.port.SetReplicas(incarnations(sh))
		if h.sh.Group != nil {
			h.sh.Group.SetHolders(replicaIDs(sh.Seats))
		}
	}
	select {
	case <-h.sh.Engine.Ready():
		if !h.served && h.joins {
			k.env.Log.Info("a shard has moved to this controller", zap.Int("shard", h.number), zap.Int("items", h.sh.Replica.Len()))
		}
		h.served = true
	default:
	}
	if g, ok := h.sh.Gossiping(); ok {
		g.SetIncomplete(sh.Refounded() || g.Orphaned() && len(sh.Before) > 0)
	}
	select {
	case err := <-h.sh.Fatal:
		if h.sh.Gossips() {
			k.env.MustStop(err) // the journal cannot be written
		} else if !h.lost && !h.reassigned {
			h.lost = true
			k.env.Log.Error("a replica cannot continue, and is copied anew", zap.Int("shard", h.number), zap.Error(err))
		}
	default:
	}
	switch {
	case h.closing:
	case h.reassigned:
		h.closing = true
		k.loops.Go(func() { k.retire(h) })
	case h.sh.Group == nil || h.lost:
	case k.survivor(h, sh):
		k.env.Log.Warn("the other replicas of a shard are lost: continuing with this one", zap.Int("shard", h.number))
		k.loops.Go(func() {
			if err := h.sh.Group.Force(); err != nil {
				k.env.Log.Warn("a shard cannot continue alone yet; trying again", zap.Int("shard", h.number), zap.Error(err))
			}
		})
	case h.sh.Group.Status().Role != "leader":
		// A replica that stops hands over first, and must not get the leadership back before it has left.
		h.offered = time.Now().Add(-transferEvery / 2)
	case h.assignment != sh.Seats[0] && time.Since(h.offered) > transferEvery:
		h.offered = time.Now()
		k.loops.Go(func() { k.transferLeader(h, sh.Seats[0].Name) })
	}
}

// transferLeader transfers leadership to the preferred replica, so that leaders are spread. Nothing
// changes if that replica is down or lags.
func (k *Manager) transferLeader(h *localReplica, to string) {
	ctx, cancel := context.WithTimeout(k.ctx, transferEvery/2)
	defer cancel()
	if _, err := h.sh.Group.Transfer(ctx, to); err != nil {
		k.env.Log.Debug("another replica should lead a shard, and cannot", zap.Int("shard", h.number), zap.Error(err))
	}
}

// survivor reports whether h is the last one of a group of two, whose other member was replaced in
// the map. Every write was acknowledged by both, and neither can commit anything without the other,
// so h may continue alone. In larger groups a quorum remains, or writes may be lost: there an operator
// names the survivor.
func (k *Manager) survivor(h *localReplica, sh *placement.Shard) bool {
	st := h.sh.Group.Status()
	entitled := st.Paired || sh.Survivor == h.assignment.Life
	if !entitled || st.Leaderless < survivorAfter || time.Since(h.forced) < survivorAfter {
		return false
	}
	wanted := replicaIDs(sh.Members())
	for _, m := range st.Members {
		if m.Voter && m.ID != cluster.ReplicaID(h.assignment.ID, h.assignment.Life) && slices.Contains(wanted, m.ID) {
			return false
		}
	}
	h.forced = time.Now()
	return true
}

// incarnations returns, by controller, the incarnations of a shard's replicas that may run.
func incarnations(sh *placement.Shard) map[uint64]uint16 {
	all := make(map[uint64]uint16)
	for _, s := range sh.All() {
		all[s.ID] = s.Life
	}
	return all
}

// replicaIDs returns the ids of the replicas in some seats.
func replicaIDs(seats []placement.Seat) (ids []uint64) {
	for _, s := range seats {
		ids = append(ids, cluster.ReplicaID(s.ID, s.Life))
	}
	return ids
}

// open begins to open the replica of a seat of this controller.
func (k *Manager) open(number int, m *placement.Map, seat placement.Seat) {
	h := &localReplica{number: number, assignment: seat, backend: m.Space(number).Backend}
	k.replicas[number] = h
	k.loops.Go(func() {
		select {
		case k.opening <- struct{}{}:
		case <-k.ctx.Done():
			return
		}
		defer func() { <-k.opening }()
		sh, err := k.openReplica(h, m)
		k.mu.Lock()
		defer k.mu.Unlock()
		h.sh, h.lost, k.changed = sh, errors.Is(err, cluster.ErrForgotten), true
		if h.lost {
			k.env.Log.Error("the files of a replica are missing or damaged: it is copied anew", zap.Int("shard", number))
		} else if err != nil && k.ctx.Err() == nil {
			h.failed = time.Now()
			k.env.Log.Error("a shard could not be opened; trying again", zap.Int("shard", number), zap.Error(err))
		}
	})
}

func (k *Manager) openReplica(h *localReplica, m *placement.Map) (*shard.Shard, error) {
	plan, space := &m.Shards[h.number-1], m.Space(h.number)
	backend := k.storage.Backends[space.Backend]
	if backend == nil {
		return nil, fmt.Errorf("keyspace-backends has no backend called %q", space.Backend)
	}
	as := &consistency.Shard{
		ID: cluster.ReplicaID(k.id, h.assignment.Life), Admission: k.admission, Founded: plan.Founded,
		First: plan.Seats[0] == h.assignment, Returns: k.storage.layout.ran(h.number, h.assignment),
	}
	if slices.Contains(plan.Founders, h.assignment) {
		as.Founders = make(map[uint64]string)
		for _, s := range plan.Founders {
			as.Founders[cluster.ReplicaID(s.ID, s.Life)] = s.Name
		}
	}
	h.joins = as.Founders == nil && !as.Returns
	k.sweeper.await()
	count := max(len(m.Spaces.Numbers()), space.Shards)
	shares := min(count, 1+count*len(plan.Seats)/max(len(peers.LiveMembers(k.c)), 1))
	part, err := backend.Part(h.number, shares, func() float64 { return k.share(h) })
	if err != nil {
		return nil, err
	}
	openPort := func(uint64, string) (_ *cluster.Port, err error) {
		h.port, err = k.c.OpenPort(uint16(h.number), incarnations(plan))
		return h.port, err
	}
	sh, err := k.storage.Open(k.ctx, shard.Options{
		Number: h.number, Shares: shares, Level: config.LevelOf(space), Backend: part, Release: part.Close,
		Dir: k.storage.layout.shardDir(h.number), As: as, OpenCluster: openPort,
	})
	if err != nil {
		return nil, err
	}
	if sh.Group != nil {
		sh.Group.SetHolders(replicaIDs(plan.Seats))
	}
	if !as.Returns {
		if err := k.storage.layout.opened(h.number, h.assignment); err != nil {
			return nil, errors.Join(err, sh.Close())
		}
	}
	return sh, nil
}

// share returns the fraction of the items in its backend that a replica has.
func (k *Manager) share(of *localReplica) float64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	all := 0
	for _, h := range k.replicas {
		if h.sh != nil && h.backend == of.backend {
			all += h.sh.Replica.Len()
		}
	}
	if of.sh == nil || all == 0 {
		return 1
	}
	return float64(of.sh.Replica.Len()) / float64(all)
}
