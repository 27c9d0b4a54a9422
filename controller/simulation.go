package controller

import (
	"net"

	"github.com/attunekv/attune/cluster"
)

// Simulation is what a simulation of whole clusters replaces or observes in a controller. The zero
// value is a real controller.
type Simulation struct {
	// Net has all listeners, and the connections to peers.
	Net cluster.Network
	// AfterStep is called after each step, counted from 0, that this controller takes as the
	// coordinator of a resharding or as a part of a migration. The change waits until it returns.
	AfterStep func(change Change, step int)
}

// Change is a procedure in several steps that moves keys to other shards.
type Change string

// The kinds of Change.
const (
	Resharding Change = "resharding"
	Migration  Change = "migration"
)

func (sim *Simulation) stepped(change Change, step int) {
	if sim.AfterStep != nil {
		sim.AfterStep(change, step)
	}
}

// listen opens the address of a setting, on the network that the controller uses.
func (e *env) listen(addr, setting string) (net.Listener, error) {
	if e.cfg.sim.Net != nil {
		return e.cfg.sim.Net.Listen(addr)
	}
	return listen(addr, setting)
}
