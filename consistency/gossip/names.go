package gossip

import (
	"errors"

	"github.com/attunekv/attune"
)

// Owner is the name of the member that now executes read-modify-write commands on a key.
func (e *Engine) Owner(key attune.KeyHash) string {
	return e.nameOf(ownerOf(*e.owners.live.Load(), e.core.id, key, nil))
}

// Origin is the name of the member that issued a version; "" if the version's ten node
// bits match no known member, or several.
func (e *Engine) Origin(v attune.Version) string {
	const bits = 1<<nodeBits - 1
	k := e.core
	k.mu.Lock()
	defer k.mu.Unlock()
	name := ""
	if uint64(v)&bits == k.clock.node {
		name = e.o.Node
	}
	for id, p := range k.peers {
		node := id & bits
		if p.lastDigest != 0 { // it may have chosen others after a collision
			node = uint64(p.node)
		}
		if uint64(v)&bits != node {
			continue
		}
		if name != "" {
			return ""
		}
		name = p.name
	}
	return name
}

// nameOf is a member's name, "" if it is none any more.
func (e *Engine) nameOf(id uint64) string {
	if id == e.core.id {
		return e.o.Node
	}
	return e.core.nameOf(id)
}

func (k *core) nameOf(id uint64) string {
	k.mu.Lock()
	defer k.mu.Unlock()
	if p := k.peers[id]; p != nil {
		return p.name
	}
	return ""
}

// LeaveForGood makes Close wait up to 30 s for replication, as this member never
// returns. It fails if no peer serves.
func (e *Engine) LeaveForGood() error {
	k := e.core
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, p := range k.peers {
		if p.alive && p.ready {
			e.forGood.Store(true)
			return nil
		}
	}
	return errors.New("no other controller serves: the data would be gone; to stop this one, send SIGTERM")
}
