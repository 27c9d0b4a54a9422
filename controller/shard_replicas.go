package controller

import (
	"context"
	"errors"
	"os"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/kvadapter"
)

const (
	// retireAfter is how long a replica that clients do not use any more still answers: for
	// requests under way.
	retireAfter = 500 * time.Millisecond
	// farewell is how long a replica that was given up waits at most until its group lets it go.
	farewell = 10 * time.Second
	// survivorAfter is how long the last one of two replicas finds no leader before it continues alone.
	survivorAfter = 2 * time.Second
	// offerEvery is how often a leader offers that to the replica that should lead.
	offerEvery = 5 * time.Second
	// reopenAfter is when a replica is opened again that could not be.
	reopenAfter = time.Second
	// mostOpening is how many replicas are opened at a time.
	mostOpening = 4
)

// holding is a replica of this controller.
type holding struct {
	number  int
	seat    placement.Seat
	port    *cluster.Port
	sh      *shard    // nil until it is open
	served  bool      // it was ready once
	given   bool      // the map has given it to another controller
	closing bool      // and it is being closed, once that one has everything
	retired time.Time // when clients stopped to use it; zero: they do, or will
	failed  time.Time // when it could not be opened
	forced  time.Time // when it was to continue alone
	offered time.Time // when another one was to lead
}

// serves reports whether clients use the replica. One that was given up may have been removed from
// its group without learning of it, and would show old data for ever. The only replica of a shard is
// replaced when this controller is out of reach for long, so it must not serve clients then.
func (k *keeper) serves(h *holding) bool {
	if !h.served || !h.retired.IsZero() || h.given && h.sh.engine.Health() != nil {
		return false
	}
	return h.sh.group == nil || h.sh.group.Status().Voters > 1 || k.directory.group.Status().Leaderless < k.n.cfg.ReplaceAfter/2
}

// keep opens, looks after or closes the replica of a shard.
func (k *keeper) keep(number int, sh *placement.Shard, changed bool) {
	h := k.held[number]
	i := slices.IndexFunc(sh.Seats, func(s placement.Seat) bool { return s.ID == k.id })
	if h == nil {
		if i >= 0 {
			k.open(number, sh, i)
		} else if dir := k.n.shardDir(number); dir != "" && !k.tidied[number] {
			k.tidied[number] = true
			k.loops.Go(func() { k.tidy(number, dir) })
		}
		return
	}
	if h.sh == nil && h.failed.IsZero() {
		return // it is on its way
	}
	if h.sh == nil {
		if time.Since(h.failed) > reopenAfter {
			delete(k.held, number)
		}
		return
	}
	if changed {
		h.port.SetReplicas(lives(sh))
		if h.sh.group != nil {
			h.sh.group.SetHolders(replicas(sh))
		}
	}
	select {
	case <-h.sh.engine.Ready():
		h.served = true
	default:
	}
	if i >= 0 && k.survivor(h, sh) {
		k.n.log.Warn("the other one of two replicas is lost: continuing with this one, which has all acknowledged writes", zap.Int("shard", number))
		k.loops.Go(func() {
			if err := h.sh.group.ForceNewCluster(); err != nil {
				k.n.log.Warn("a shard cannot continue alone yet; trying again", zap.Int("shard", number), zap.Error(err))
			}
		})
	}
	if i > 0 && h.sh.group != nil && time.Since(h.offered) > offerEvery && h.sh.group.Status().Role == "leader" {
		h.offered = time.Now()
		k.loops.Go(func() { k.offer(h, sh.Seats[0].Name) })
	}
	if h.given = i < 0 || sh.Seats[i].Life != h.seat.Life; h.given && !h.closing {
		k.retire(h)
	}
}

// offer has the replica lead that should, so that leaders are spread. It stays as it is if that one
// does not run, or lacks something.
func (k *keeper) offer(h *holding, to string) {
	ctx, cancel := context.WithTimeout(k.n.ctx, offerEvery/2)
	defer cancel()
	if _, err := h.sh.group.Transfer(ctx, to); err != nil {
		k.n.log.Debug("another replica should lead a shard, and cannot", zap.Int("shard", h.number), zap.Error(err))
	}
}

// survivor reports whether h is the last one of a group of two, whose other member was replaced in
// the map. Every write was acknowledged by both, and neither can commit anything without the other,
// so h may continue alone. In larger groups a quorum remains, or writes may be lost.
func (k *keeper) survivor(h *holding, sh *placement.Shard) bool {
	if h.sh.group == nil {
		return false
	}
	st := h.sh.group.Status()
	if st.Leader != "" || st.Leaderless < survivorAfter || st.Voters != 2 || time.Since(h.forced) < survivorAfter {
		return false
	}
	wanted := replicas(sh)
	for _, m := range st.Members {
		if m.Voter && m.ID != cluster.ReplicaID(h.seat.ID, h.seat.Life) && slices.Contains(wanted, m.ID) {
			return false
		}
	}
	h.forced = time.Now()
	return true
}

// lives are those of the replicas of a shard that may run, by controller.
func lives(sh *placement.Shard) map[uint64]uint16 {
	all := make(map[uint64]uint16)
	for _, s := range slices.Concat(sh.Before, sh.Seats) {
		all[s.ID] = s.Life
	}
	return all
}

// replicas are the ids of those that a shard should have.
func replicas(sh *placement.Shard) (ids []uint64) {
	for _, s := range sh.Seats {
		ids = append(ids, cluster.ReplicaID(s.ID, s.Life))
	}
	return ids
}

// open begins to open the replica of this controller, which has seat i.
func (k *keeper) open(number int, sh *placement.Shard, i int) {
	h := &holding{number: number, seat: sh.Seats[i]}
	k.held[number] = h
	o := &consistency.Shard{
		ID: cluster.ReplicaID(k.id, h.seat.Life), Admission: k.admission, Founded: sh.Founded, First: i == 0,
	}
	if slices.Contains(sh.Founders, h.seat) {
		o.Founders = make(map[uint64]string)
		for _, s := range sh.Founders {
			o.Founders[cluster.ReplicaID(s.ID, s.Life)] = s.Name
		}
	}
	all, wanted := lives(sh), replicas(sh)
	k.loops.Go(func() {
		select {
		case k.opening <- struct{}{}:
		case <-k.stop:
			return
		}
		defer func() { <-k.opening }()
		sh, err := k.openReplica(h, o, all)
		if err == nil && sh.group != nil {
			sh.group.SetHolders(wanted)
		}
		k.mu.Lock()
		defer k.mu.Unlock()
		if h.sh = sh; err != nil {
			h.failed = time.Now()
			k.n.log.Error("a shard could not be opened; trying again", zap.Int("shard", number), zap.Error(err))
		}
	})
}

func (k *keeper) openReplica(h *holding, of *consistency.Shard, all map[uint64]uint16) (*shard, error) {
	backend, err := kvadapter.Open(k.n.cfg.Backend, kvadapter.Log(k.n.log))
	if err != nil {
		return nil, err
	}
	sh := &shard{number: h.number, backend: backend, peers: true}
	var full func() error
	if k.n.room != nil {
		full = k.n.room.Err
	}
	o := k.n.engineOptions(sh, h.number, full)
	o.Shard, o.Shares = of, k.n.cfg.Shards
	o.OpenCluster = func(uint64, string) (_ *cluster.Port, err error) {
		h.port, err = k.n.cluster.Load().OpenPort(uint16(h.number), all)
		return h.port, err
	}
	if sh.engine, err = consistency.Open(k.n.ctx, k.n.cfg.Level, o); err != nil {
		return nil, errors.Join(err, backend.Close())
	}
	sh.opened(k.n)
	return sh, nil
}

// retire gives up a replica that belongs elsewhere by now, once those it belongs to have everything.
func (k *keeper) retire(h *holding) {
	h.closing = true
	k.loops.Go(func() {
		for !k.complete(h.number) {
			if !k.pause(decideEvery) {
				return
			}
		}
		k.mu.Lock()
		h.retired = time.Now()
		k.mu.Unlock()
		if !k.pause(retireAfter) {
			return
		}
		// If the others removed it while it was away, none of them answers.
		for end := time.Now().Add(farewell); time.Now().Before(end); {
			err := h.sh.leaver.LeaveForGood()
			if err == nil {
				break
			}
			k.n.log.Debug("a shard cannot be given up yet", zap.Int("shard", h.number), zap.Error(err))
			if !k.pause(lookEvery) {
				return
			}
		}
		err := errors.Join(h.sh.engine.Close(), h.sh.backend.Close())
		if dir := k.n.shardDir(h.number); dir != "" {
			err = errors.Join(err, os.RemoveAll(dir))
		}
		k.n.log.Info("gave a shard up", zap.Int("shard", h.number), zap.Error(err))
		k.mu.Lock()
		defer k.mu.Unlock()
		delete(k.held, h.number)
	})
}

// tidy removes what this controller has on disk of a shard that was given to another one while it was
// away, once that has everything.
func (k *keeper) tidy(number int, dir string) {
	if _, err := os.Stat(dir); err != nil {
		return
	}
	for !k.complete(number) {
		if !k.pause(decideEvery) {
			return
		}
	}
	k.mu.Lock()
	free := k.held[number] == nil
	if free {
		k.held[number] = &holding{number: number} // so that it is not opened meanwhile
	}
	k.mu.Unlock()
	if !free {
		return
	}
	err := os.RemoveAll(dir)
	k.n.log.Info("removed the files of a shard that others hold now", zap.Int("shard", number), zap.Error(err))
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.held, number)
}

// complete reports whether the replicas that a shard should have serve, as far as their controllers
// live.
func (k *keeper) complete(number int) bool {
	ctx, cancel := context.WithTimeout(k.n.ctx, time.Second)
	defer cancel()
	seats := k.routes.Load().plan.Shards[number-1].Seats
	members := slices.DeleteFunc(k.n.cluster.Load().Members(), func(m cluster.Member) bool {
		return !slices.ContainsFunc(seats, func(s placement.Seat) bool { return s.ID == m.ID })
	})
	reports := k.reports(ctx, members)
	serving := 0
	for _, s := range seats {
		r, answers := reports[s.ID]
		switch m, ok := k.n.cluster.Load().Member(s.ID); {
		case answers && r.stateOf(number, s) == placement.Serving:
			serving++
		case ok && m.Alive:
			return false
		}
	}
	return serving > 0
}
