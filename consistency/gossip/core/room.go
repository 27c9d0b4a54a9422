package core

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/internal/resource/pressure"
)

// roomReport is what [Core.Room] reads without the mutex. It is written with the mutex held.
type roomReport struct {
	window             atomic.Int64 // the bytes that are left of it
	slowNeighbour      atomic.Bool  // the backend of a neighbour is slow
	tombstonesOverflow atomic.Bool
	relieved           func() // see Options.Relieved
}

func (r *roomReport) relieve() {
	if r.relieved != nil {
		r.relieved()
	}
}

// Room returns how many more writes this member can take. It takes no mutex.
func (k *Core) Room() pressure.Room {
	backend, window := k.replica.Queue().Room(), k.windowRoom()
	switch {
	case backend <= 0:
		return pressure.Room{Reason: pressure.Backend, Critical: k.replica.Queue().Full()}
	case k.room.slowNeighbour.Load(): // each backend receives the writes of all members
		return pressure.Room{Reason: pressure.Backend}
	case k.room.tombstonesOverflow.Load(): // each write may add one, by an eviction
		return pressure.Room{Reason: pressure.Tombstones}
	case backend < window:
		return pressure.Room{Bytes: backend, Reason: pressure.Backend}
	}
	return pressure.Room{Bytes: window, Reason: pressure.Peer}
}

// windowRoom returns the bytes that are left of the window. With many shards one value may be larger than a window, so
// none are left while all windows together exceed the memory for logs.
func (k *Core) windowRoom() int64 {
	if b := k.budget; b != nil && b.Windows.Used() > b.Log.Limit() {
		return 0
	}
	return k.room.window.Load()
}

// reportWindow makes Room report the present state of the window.
func (k *Core) reportWindow() {
	left := int64(pressure.Unlimited)
	if k.memory != nil {
		left = k.window.size - k.unacknowledged()
	}
	if before := k.room.window.Swap(left); left > before {
		k.room.relieve()
	}
}

// reportPressure makes Room report the present state of tombstones, and of the backends of neighbours.
func (k *Core) reportPressure(now time.Duration) {
	isSlow := func(p *peers.Peer) bool { return p.Slow && p.Alive && now-p.LastDigest < peers.Silence }
	slow, overflow := slices.ContainsFunc(k.peers.Near, isSlow), k.gc.Overflows()
	wasSlow := k.room.slowNeighbour.Swap(slow)
	overflowed := k.room.tombstonesOverflow.Swap(overflow)
	if hadPressure := wasSlow || overflowed; hadPressure && !slow && !overflow {
		k.room.relieve()
	}
}

// BackendRelieved is called when the backend is no longer slow. It lets the writers of all members continue at once: a
// few large values fill the queue, and the backend has stored them long before the next tick.
func (k *Core) BackendRelieved() {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.clock.Mono()
	k.broadcastDigest(now)
	k.reportPressure(now)
	k.room.relieve()
}
