package config

import (
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/internal/resource/diskspace"
	"github.com/attunekv/attune/internal/transport/network"
	"github.com/attunekv/attune/replica"
)

// Hooks lets tests, and the simulation of whole clusters, replace or observe parts of a controller. A real controller
// has the zero value.
type Hooks struct {
	// Goroutines moves the bytes of every socket by goroutines, as on systems without epoll.
	Goroutines bool
	// SocketCalls is how many socket calls an event loop makes together; 0 is the default.
	SocketCalls int
	// Wrap, if set, replaces each engine.
	Wrap func(consistency.Engine) consistency.Engine
	// Net, if set, replaces the network for all listeners, and for the connections to peers, the memcached servers
	// of the backend, and the collector of traces.
	Net network.Network
	// Disk, if set, makes the disks hang or fill.
	Disk diskspace.Simulation
	// LeaseClock, if set, replaces the clock of read leases.
	LeaseClock func() time.Duration
	// LogSegment is how many bytes of a log make a checkpoint due; 0 is the default.
	LogSegment int64
	// HoldTimeout is how long a cutover may hold commands; 0 is the default.
	HoldTimeout time.Duration
	// AlwaysInPieces makes a change in pieces even if its items fit twice.
	AlwaysInPieces bool
	// AfterStep is called after each step, counted from 0, that this controller executes as the coordinator of a
	// resharding or as a participant in a migration. The change waits until AfterStep returns.
	AfterStep func(change Change, step int)
	// Observe, if set, is called for each new replica, with the number of its shard or [MetadataGroup], before its first use. Its
	// result is called before the replica's backend is closed.
	Observe func(shard int, level consistency.Level, r *replica.Replica) (closing func())
}

// Change is a procedure in several steps that moves keys to other shards.
type Change string

// The kinds of Change.
const (
	Resharding Change = "resharding"
	Migration  Change = "migration"
)

// Dialer returns the function that connects on Net, or nil if there is none.
func (h *Hooks) Dialer() network.DialFunc {
	if h.Net == nil {
		return nil
	}
	return network.Dialer(h.Net)
}

// Stepped calls AfterStep, if there is one.
func (h *Hooks) Stepped(change Change, step int) {
	if h.AfterStep != nil {
		h.AfterStep(change, step)
	}
}

// MetadataGroup is the shard that [Hooks.Observe] gets for a replica of the metadata group.
const MetadataGroup = -1
