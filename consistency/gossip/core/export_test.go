package core

import "github.com/attunekv/attune/consistency/gossip/state"

// State is for tests that damage a Core, or check its sketch. It takes no mutex.
func (k *Core) State() *state.State { return k.state }

// OnPause has fn called in each pause of a large install, while the mutex is free.
func (k *Core) OnPause(fn func()) { k.yield = fn }
