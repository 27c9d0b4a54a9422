package controller

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/admin"
)

const (
	callReport byte = 8*cluster.MinKind + 2
	// decideEvery is how often the controller that leads the directory looks whether shards should
	// move.
	decideEvery = 250 * time.Millisecond
	// awayAfter is how long a controller does not answer until the shards that have two replicas
	// continue without it.
	awayAfter = 5 * time.Second
	// newAfter is how long a controller must have been ready before it is given shards, unless
	// replace-after is less.
	newAfter = time.Minute
)

// report is what a controller tells of itself.
type report struct {
	Zone  string             `json:"zone,omitempty"`
	Keeps bool               `json:"keeps,omitempty"` // on disk
	Holds map[int]holdReport `json:"holds"`           // by shard
}

// holdReport describes a replica.
type holdReport struct {
	Life   uint16 `json:"life"`
	Serves bool   `json:"serves"`
	Served bool   `json:"served"` // it did, once
	Leads  bool   `json:"leads,omitempty"`
	Leaves bool   `json:"leaves,omitempty"`
	Items  int64  `json:"items"`
	Bytes  int64  `json:"bytes"`
}

// stateOf returns the state of a replica of the controller.
func (r *report) stateOf(shard int, s placement.Seat) placement.State {
	switch h := r.Holds[shard]; {
	case h.Life != s.Life:
		return placement.Absent
	case h.Serves:
		return placement.Serving
	}
	return placement.Filling
}

// report describes this controller.
func (k *keeper) report() report {
	k.mu.Lock()
	defer k.mu.Unlock()
	r := report{Zone: k.n.cfg.Zone, Keeps: k.n.cfg.dataDir() != "", Holds: make(map[int]holdReport)}
	for number, h := range k.held {
		if h.sh == nil {
			continue
		}
		st := h.sh.replica.Stats()
		r.Holds[number] = holdReport{
			Life: h.seat.Life, Served: h.served, Serves: h.served && h.sh.engine.Health() == nil, Leaves: !h.retired.IsZero(),
			Leads: h.sh.group != nil && h.sh.group.Status().Role == "leader", Items: st.Items, Bytes: st.UsedBytes,
		}
	}
	return r
}

func (k *keeper) serveReport(context.Context, uint64, []byte) ([]byte, error) {
	return json.Marshal(k.report())
}

// decider is what the controller that leads the directory remembers of the others.
type decider struct {
	seen map[uint64]*presence
}

// presence is since when a controller is there, or is not.
type presence struct {
	alive bool
	since time.Time
}

// decide changes the map of shards as controllers come and go, while this one leads the directory.
func (k *keeper) decide() {
	tick := time.NewTicker(decideEvery)
	defer tick.Stop()
	d := decider{seen: make(map[uint64]*presence)}
	for {
		select {
		case <-tick.C:
		case <-k.stop:
			return
		}
		if k.directory.group.Status().Role != "leader" {
			clear(d.seen)
			continue
		}
		ctx, cancel := context.WithTimeout(k.n.ctx, time.Second)
		if err := k.divide(ctx, &d); err != nil && k.n.ctx.Err() == nil {
			k.n.log.Warn("the map of shards could not be changed; trying again", zap.Error(err))
		}
		cancel()
	}
}

// divide stores the next map, if it differs.
func (k *keeper) divide(ctx context.Context, d *decider) error {
	m, it, err := k.plan()
	if err != nil {
		return err
	}
	members := slices.DeleteFunc(k.n.cluster.Load().Members(), func(m cluster.Member) bool { return m.Cluster == 0 })
	reports := k.reports(ctx, members)
	cs := k.controllers(d, m, members, reports)
	next := m
	if m == nil {
		if k.directory.engine.Health() != nil || len(reports) < k.n.cfg.Expect {
			return nil
		}
		if err := k.check(nil); err != nil {
			k.n.mustStop(err)
			return nil
		}
		next = placement.New(k.n.cfg.Shards, k.n.cfg.Replicas, cs, k.directory.engine.Now())
	} else {
		next = m.Next(cs, func(shard int, s placement.Seat) placement.State {
			r := reports[s.ID]
			return r.stateOf(shard, s)
		}, k.directory.engine.Now())
		if next == m {
			return nil
		}
	}
	return k.store(ctx, next, it)
}

// reports asks all controllers that are alive.
func (k *keeper) reports(ctx context.Context, members []cluster.Member) map[uint64]report {
	var mu sync.Mutex
	all := map[uint64]report{k.id: k.report()}
	var asking sync.WaitGroup
	for _, m := range members {
		if m.Self || !m.Alive {
			continue
		}
		asking.Go(func() {
			var r report
			answer, err := k.n.cluster.Load().Call(ctx, m.ID, callReport, nil)
			if err == nil && json.Unmarshal(answer, &r) == nil {
				mu.Lock()
				defer mu.Unlock()
				all[m.ID] = r
			}
		})
	}
	asking.Wait()
	return all
}

// controllers describes the members for the decision.
func (k *keeper) controllers(d *decider, m *placement.Map, members []cluster.Member, reports map[uint64]report) (cs []placement.Controller) {
	patience := k.n.cfg.ReplaceAfter
	for _, of := range members {
		_, answers := reports[of.ID]
		p := d.seen[of.ID]
		if p == nil || p.alive != answers {
			p = &presence{answers, time.Now()}
			d.seen[of.ID] = p
		}
		c := placement.Controller{Name: of.Name, ID: of.ID, Zone: reports[of.ID].Zone, Keeps: reports[of.ID].Keeps, Alive: answers}
		leaving := m != nil && slices.Contains(m.Leaving, of.Name)
		c.Gone = leaving || !answers && time.Since(p.since) > patience
		c.Away = !k.gossips() && !answers && time.Since(p.since) > min(awayAfter, patience)
		c.Takes = answers && !leaving && (m == nil || m.Held(of.Name) > 0 || time.Since(p.since) > min(newAfter, patience))
		cs = append(cs, c)
	}
	return cs
}

// placement asks all controllers what they hold.
func (k *keeper) placement(ctx context.Context) (*admin.Placement, error) {
	plan := k.routes.Load().plan
	if plan == nil {
		return nil, k.Health()
	}
	members := k.n.cluster.Load().Members()
	reports := k.reports(ctx, members)
	d := &admin.Placement{Epoch: plan.Epoch, Replicas: plan.Replicas}
	for i := range plan.Shards {
		sh := admin.ShardPlacement{Shard: i + 1}
		for n, s := range slices.Concat(plan.Shards[i].Seats, plan.Shards[i].Before) {
			r, answers := reports[s.ID]
			h, holds := r.Holds[i+1]
			holds = holds && h.Life == s.Life
			given := n >= len(plan.Shards[i].Seats)
			if given && !holds {
				continue
			}
			rep := admin.Replica{Controller: s.Name, State: admin.Filling, Items: h.Items}
			switch {
			case !answers:
				rep.State = admin.Unreachable
			case given:
				rep.State = admin.Leaving
			case holds && h.Serves:
				rep.State = admin.Serving
			}
			sh.Replicas = append(sh.Replicas, rep)
			sh.Items, sh.Bytes = max(sh.Items, h.Items), max(sh.Bytes, h.Bytes)
			if holds && h.Leads {
				sh.Leader = s.Name
			}
		}
		d.Shards = append(d.Shards, sh)
	}
	for _, m := range members {
		r, answers := reports[m.ID]
		if !answers && plan.Held(m.Name) == 0 {
			continue
		}
		c := admin.ControllerLoad{Controller: m.Name, Zone: r.Zone, Replicas: len(r.Holds)}
		for _, h := range r.Holds {
			c.Bytes += h.Bytes
			if h.Leads {
				c.Leads++
			}
		}
		d.Controllers = append(d.Controllers, c)
	}
	return d, nil
}

// leave has the shards of this controller go to others, and calls done when it holds none.
func (k *keeper) leave(done func()) {
	k.leaving.Do(func() {
		k.loops.Go(func() {
			tick := time.NewTicker(lookEvery)
			defer tick.Stop()
			for {
				select {
				case <-tick.C:
				case <-k.stop:
					return
				}
				if over, err := k.giveUp(); err != nil {
					k.n.log.Warn("the shards of this controller cannot be given up yet; trying again", zap.Error(err))
				} else if over {
					done()
					return
				}
			}
		})
	})
}

// giveUp notes in the map that this controller is leaving, and reports whether it holds nothing
// any more.
func (k *keeper) giveUp() (over bool, err error) {
	m, it, err := k.plan()
	if err != nil || m == nil {
		return m == nil, err
	}
	if !slices.Contains(m.Leaving, k.n.cfg.Name) {
		m.Leaving, m.Epoch = append(m.Leaving, k.n.cfg.Name), m.Epoch+1
		return false, k.store(k.n.ctx, m, it)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return m.Held(k.n.cfg.Name) == 0 && len(k.held) == 0, nil
}

// store replaces the map of shards, if it is still that of was, or there is none.
func (k *keeper) store(ctx context.Context, m *placement.Map, was attune.Item) error {
	op := attune.Op{Verb: attune.Add, Key: k.mapKey(), Value: m.Encode()}
	if was.Version != 0 {
		op.Verb, op.Mode, op.Compare = attune.Set, attune.IfCAS, was.CAS
	}
	res, err := k.do(ctx, op)
	if err == nil && res.Status == attune.Stored {
		k.n.log.Info("shards are divided anew", zap.Uint64("epoch", m.Epoch))
	}
	return err
}
