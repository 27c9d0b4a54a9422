package sharding

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/room"
)

// During a resharding or a migration the items exist twice. Only the source knows which of them are in use, so it makes
// the room: each controller lowers the limits of its source replicas until they fit beside their copies, and the copy
// begins when they have evicted that far. If the source does not evict, the change is refused unless an estimate fits.
// In both cases it is given up if the items outgrow the limits all the same.

const (
	// copyMemoryEvery is how often the memory is checked during a copy.
	copyMemoryEvery = 10 * time.Millisecond
	// A limit is lowered by 1/shrinkStep every shrinkEvery. So the replicas get the reads of their peers before they
	// evict much, and a change that another controller refuses costs few items.
	shrinkStep  = 32
	shrinkEvery = 100 * time.Millisecond
	// A source that evicts leaves 1/copyMargin of the room free, as shards differ in size.
	copyMargin = 16
)

// replicaSet is some replicas of this controller.
type replicaSet []*replica.Replica

func (set replicaSet) sum(of func(*replica.Replica) int64) (sum int64) {
	for _, r := range set {
		sum += of(r)
	}
	return sum
}

func (set replicaSet) memory() int64 {
	return set.sum(func(r *replica.Replica) int64 { return r.Room.Usage() })
}
func (set replicaSet) backend() int64 {
	return set.sum(func(r *replica.Replica) int64 { return r.Index.BackendBytes() })
}

func (set replicaSet) items() int64 {
	return set.sum(func(r *replica.Replica) int64 { return int64(r.Len()) })
}

func (set replicaSet) evicted() int64 {
	return set.sum(func(r *replica.Replica) int64 { return r.Stats().Evicted })
}

// copyLoad is how many items a controller has in the source, and will have in the target. The unit is the items that
// this controller has in the source.
type copyLoad struct{ source, copies float64 }

// copyRoom fits a resharding or a migration into the limits of this controller. Only limits may be used concurrently.
type copyRoom struct {
	env    *env.Env
	counts *copyCounts
	evicts bool       // the source may evict for the copies
	loads  []copyLoad // of all controllers
	shards int        // how many new replicas this controller gets

	source, target replicaSet // target is empty if clients use it already
	others         replicaSet // they share the memory limit
	neighbours     replicaSet // those of others that share the backend, too
	sameBackend    bool       // of source and target
	// ownMemory is what the source is entitled to, and targetMemory the most that the target holds, in bytes; 0 if
	// they have no share of their own.
	ownMemory, targetMemory int64
	// keyBytes is the mean memory of a key in a copier, and extraBytes by how much a copy is larger than its item.
	keyBytes, extraBytes float64

	limits *atomic.Pointer[sourceLimits] // where the result goes; it is never set unless evicts is
}

// sourceLimits bound the source on this controller. 0 means no bound.
type sourceLimits struct {
	memory int64   // bytes, of all replicas together
	share  float64 // the fraction of the cache servers, for each replica
}

// measure sets keyBytes and extraBytes. dropsValues says that the copies have their values outside the memory, unlike the
// source. It scans the index.
func (c *copyRoom) measure(dropsValues bool) {
	items, keys := float64(max(c.source.items(), 1)), c.source.sum(func(r *replica.Replica) int64 { return r.Index.KeyBytes() })
	c.keyBytes = keyOverhead + float64(keys)/items
	c.extraBytes = float64(index.OriginBytes) // a copy keeps the cas of its item
	if dropsValues {
		values := c.source.sum(func(r *replica.Replica) int64 { return r.Stats().Bytes }) - keys
		c.extraBytes -= float64(values) / items
	}
}

// heaviest returns the bytes on the fullest controller, given what the items of the local source take there, and as copies.
func (c *copyRoom) heaviest(source, copies float64) (bytes float64) {
	for _, load := range c.loads {
		bytes = max(bytes, load.source*source+load.copies*copies)
	}
	return bytes
}

// copiesMemory estimates the memory of the copies of the local source, and peakMemory that of source, keys and copies on
// the fullest controller.
func (c *copyRoom) copiesMemory() float64 {
	return max(float64(c.source.memory())+c.extraBytes*float64(c.source.items()), 1)
}

func (c *copyRoom) peakMemory() float64 {
	return c.heaviest(float64(c.source.memory())+c.keyBytes*float64(c.source.items()), c.copiesMemory())
}

// serversCapacity returns the bytes of the cache servers that source and target share; 0 if there are none, or if their
// size is unknown.
func (c *copyRoom) serversCapacity() int64 {
	if !c.sameBackend || len(c.source) == 0 {
		return 0
	}
	return c.source[0].Room.ServersCapacity()
}

// check returns an error if the source does not evict, and has no room for its copies.
func (c *copyRoom) check() error {
	if c.evicts || len(c.source) == 0 {
		return nil
	}
	const refusal = "its items cannot be evicted for their copies, and both need %d MiB until the change is complete: %s for that time"
	need := c.others.memory() + int64(c.peakMemory()) + int64(c.shards)*index.Slack
	if limit := c.env.InUse().MemoryLimit; limit > 0 && need > limit {
		return fmt.Errorf(refusal, need>>20+1, "raise memory-limit")
	}
	need = c.neighbours.backend() + int64(c.heaviest(1, 1)*float64(c.source.backend()))
	if limit := c.serversCapacity(); limit > 0 && need > limit {
		return fmt.Errorf(refusal, need>>20+1, "give the servers of the backend more memory")
	}
	return nil
}

// sourceGoal returns the bytes that the source may take of some room, if each of them needs factor bytes in the end.
// taken is what the copy takes already, which counts if it exceeds the estimate.
func sourceGoal(room int64, factor float64, taken int64) int64 {
	estimate := int64(float64(room-room/copyMargin) / factor)
	return max(min(estimate, room-taken), estimate/2, 1)
}

// goal returns the size at which the source fits beside its copies.
func (c *copyRoom) goal() (goal size) {
	if limit := c.env.InUse().MemoryLimit; limit > 0 {
		room, used := max(limit-c.others.memory(), c.ownMemory), float64(c.source.memory())
		slack := min(int64(c.shards)*index.Slack, room/4)
		goal.Memory = sourceGoal(room-slack, c.peakMemory()/used, c.target.memory()+c.counts.keyBytes.Load()-slack)
		if c.targetMemory > 0 {
			goal.Memory = min(goal.Memory, sourceGoal(c.targetMemory, c.heaviest(0, c.copiesMemory())/used, 0))
		}
		goal.Memory = max(goal.Memory, int64(len(c.source))*index.Slack) // no eviction frees that
	}
	if capacity := c.serversCapacity(); capacity > 0 {
		goal.Backend = sourceGoal(capacity-c.neighbours.backend(), c.heaviest(1, 1), c.target.backend())
	}
	return goal
}

// stepTowards returns the next limit on the way to a goal, and by how much used exceeds that goal and its tolerance.
func (c *copyRoom) stepTowards(goal, used int64) (limit, excess int64) {
	if goal == 0 {
		return 0, 0
	}
	step := used / shrinkStep
	// Tombstones beyond their buffer would displace further items, so their collection gets time.
	if c.source.sum(func(r *replica.Replica) int64 { return r.Index.Tombstones() })*room.TombstoneBytes > c.env.Budget.Tombstones()/4 {
		step /= 8
	}
	return max(goal, used-step), max(used-goal-goal/roomTolerance, 0)
}

// adjust sets the next limits, and returns the bytes that the source has yet to evict.
func (c *copyRoom) adjust() int64 {
	if !c.evicts || len(c.source) == 0 {
		return 0
	}
	goal := c.goal()
	memory, memoryExcess := c.stepTowards(goal.Memory, c.source.memory())
	backend, backendExcess := c.stepTowards(goal.Backend, c.source.backend())
	next := sourceLimits{memory: memory}
	if capacity := c.serversCapacity(); capacity > 0 {
		next.share = float64(backend) / float64(capacity) / float64(len(c.source))
	}
	c.limits.Store(&next)
	return memoryExcess + backendExcess
}

// checkGrowth returns an error if the replicas have outgrown the memory limit by more than margin bytes. Without
// eviction it also does if they have outgrown the servers, which would lose items.
func (c *copyRoom) checkGrowth(margin int64) error {
	const failure = "the items and their copies have outgrown %d MiB: %s until the change is complete"
	used := c.others.memory() + c.source.memory() + c.target.memory() + c.counts.keyBytes.Load()
	if limit := c.env.InUse().MemoryLimit; limit > 0 && used > limit+margin {
		return fmt.Errorf(failure, limit>>20, "raise memory-limit")
	}
	used = c.neighbours.backend() + c.source.backend() + c.target.backend()
	if limit := c.serversCapacity(); limit > 0 && used > limit && !c.evicts {
		return fmt.Errorf(failure, limit>>20, "give the servers of the backend more memory")
	}
	return nil
}

// margin returns the argument of checkGrowth. Evictions follow the writes that need them, so a full cache needs one.
func (c *copyRoom) margin() int64 {
	if c.evicts {
		return c.env.Budget.Copies()
	}
	return 0
}

// awaitEvictions calls excess every shrinkEvery until that returns 0. It fails if the result has not fallen for
// copyTimeout, or with the cause of ctx.
func awaitEvictions(ctx context.Context, excess func() int64) error {
	for least, since := excess(), time.Now(); least > 0; {
		if !env.Sleep(ctx, shrinkEvery) {
			return context.Cause(ctx)
		}
		if left := excess(); left < least {
			least, since = left, time.Now()
		} else if time.Since(since) > copyTimeout {
			return errors.New("its items are not evicted to make room for the copies: give all controllers the same limits")
		}
	}
	return nil
}
