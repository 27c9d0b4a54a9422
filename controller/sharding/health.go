package sharding

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/placement"
)

// This file decides whether a controller with several shards is ready.

// announce advertises whether this controller serves clients.
func (k *Manager) announce() {
	err := k.health()
	if err == nil {
		select {
		case <-k.ready:
		default:
			close(k.ready)
		}
	}
	if k.live.Load() {
		k.c.SetReady(err == nil && !k.env.Draining.Load())
	}
}

// health is Health with k.mu held.
func (k *Manager) health() error {
	plan := k.table().Map
	if plan == nil || k.refused != nil || !k.checked && !slices.ContainsFunc(plan.Spaces, func(s placement.Space) bool { return s.Gossips() }) {
		return errNoMap
	}
	select {
	case <-k.ready:
	default:
		if err := k.starting(plan); err != nil {
			return err
		}
	}
	return k.reach(plan)
}

// reach returns an error if commands fail here for more than half of the shards, or for any while this controller
// is apart from the majority. Within the majority all would be unready for the same few shards, and the clients
// of a load balancer would lose the rest, too.
func (k *Manager) reach(plan *placement.Map) error {
	bad, err := k.unserved(plan)
	if err == nil {
		return nil
	}
	apart := k.meta.Group.Status().Leaderless > unreachableAfter
	if apart || 2*bad > len(plan.Spaces.Numbers()) {
		return err
	}
	return nil
}

// unserved returns the number of shards whose commands fail here and, if there are any, an error that says so.
func (k *Manager) unserved(plan *placement.Map) (bad int, err error) {
	members := make(map[uint64]cluster.Member)
	for _, m := range k.c.Members() {
		members[m.ID] = m
	}
	numbers := plan.Spaces.Numbers()
	var why error
	for _, number := range numbers {
		if err := k.reachShard(plan, number, members); err != nil {
			bad++
			why = fmt.Errorf("shard %d: %w", number, err)
		}
	}
	if bad == 0 {
		return 0, nil
	}
	return bad, fmt.Errorf("%d of the %d shards are not served: %w", bad, len(numbers), why)
}

// reachShard returns why the commands for a shard fail here, as far as that is known without asking a peer.
func (k *Manager) reachShard(plan *placement.Map, number int, members map[uint64]cluster.Member) error {
	if sh := k.table().Here(number); sh != nil {
		return sh.Engine.Health()
	}
	sh := &plan.Shards[number-1]
	alive, voters := 0, 0
	for n, s := range sh.All() {
		m := members[s.ID]
		exited := m.Left && !s.Kept // it has left its Raft group, too
		if n < len(sh.Seats) && !exited {
			voters++
		}
		// Gossip alone is not enough: on a controller that is cut off, it slows its probes down.
		if m.Alive && !m.Self && k.c.Silence(s.ID) < cluster.LongSilence {
			alive++
		}
	}
	if alive == 0 || !plan.Space(number).Gossips() && 2*alive <= voters {
		return errors.New("too few of its holders can be reached")
	}
	return nil
}

// starting returns an error until the replicas of a controller that starts serve; after startTimeout, half
// of them.
func (k *Manager) starting(plan *placement.Map) error {
	if err := k.refilling(plan); err != nil {
		return err
	}
	all, bad := 0, 0
	var why error
	for i := range plan.Shards {
		if plan.Spaces.Holding(i+1) == nil || !slices.ContainsFunc(plan.Shards[i].Seats, func(s placement.Seat) bool { return s.ID == k.id }) {
			continue
		}
		all++
		err := errors.New("not open yet")
		if h := k.replicas[i+1]; h != nil && h.sh != nil && (k.checked || h.sh.Gossips()) {
			err = h.sh.Health()
			if !h.served && h.joins {
				continue // it is being filled, and its commands are forwarded meanwhile
			}
		}
		if err != nil {
			bad++
			why = fmt.Errorf("shard %d: %w", i+1, err)
		}
	}
	if bad == 0 || 2*bad <= all && time.Since(k.env.Started) > startTimeout {
		return nil
	}
	return fmt.Errorf("%d of the %d shards here are not served: %w", bad, all, why)
}

// refilling returns an error during the state transfer to a controller that restarted without its
// data: a rolling restart proceeds as soon as this one is ready. A shard whose other replicas are
// lost must not block startup, so it waits only while there is progress.
func (k *Manager) refilling(plan *placement.Map) error {
	lacks, progress := plan.Held(k.env.Config.Name), int64(0)
	for _, h := range k.replicas {
		if h.served && !h.reassigned {
			lacks--
		} else if h.sh != nil {
			progress += h.sh.Replica.Usage()
		}
	}
	progress += int64(lacks)
	if progress != k.refilled {
		k.refilled, k.refilledAt = progress, time.Now()
	}
	if lacks > 0 && time.Since(k.refilledAt) < startTimeout {
		return fmt.Errorf("waiting for %d of its shards", lacks)
	}
	return nil
}

// Health returns why this controller is not ready, or nil. It takes k.mu.
func (k *Manager) Health() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.health()
}
