package gossip

import "github.com/attunekv/attune"

// Owner is the name of the member that now executes read-modify-write commands on a key.
func (e *Engine) Owner(key attune.KeyHash) string {
	return e.nameOf(ownerOf(*e.owners.live.Load(), e.core.id, key, nil))
}

// Origin is the name of the member that issued a version; "" if the version's ten node
// bits match no known member, or several.
func (e *Engine) Origin(v attune.Version) string { return e.nameOf(e.core.origin(v)) }

// origin is the id of that member, or 0.
func (k *core) origin(v attune.Version) (origin uint64) {
	const bits = 1<<nodeBits - 1
	k.mu.Lock()
	defer k.mu.Unlock()
	if uint64(v)&bits == k.clock.node {
		origin = k.id
	}
	for id, p := range k.peers {
		node := id & bits
		if p.lastDigest != 0 { // it may have chosen others after a collision
			node = uint64(p.node)
		}
		if uint64(v)&bits != node {
			continue
		}
		if origin != 0 {
			return 0
		}
		origin = id
	}
	return origin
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
